"""Which guests were running when their node failed, according to the statistics on the other nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from pvefleet.model.guests.ownership import reported_on

if TYPE_CHECKING:
    from pvefleet.facts.guests.last_samples import LastSample
    from pvefleet.model.cluster import Cluster

MAX_AGE_SECONDS = 60
"""An older sample does not show the state at the failure: pvestatd had stalled, or the node's clock was behind."""
MIN_STOPPED_SECONDS = 1800
"""A guest that has been stopped for less time may have been stopped by the shutdown or reboot of its node."""


def sampled_states(cluster: Cluster, node: str, left_at: float) -> dict[int, bool]:
    """Return whether each guest of *node* was running when the node left at *left_at*. Unknown guests are left out.

    A sample from after that time is of another owner, or of a clock that was ahead.
    """
    main = cluster.membership.main
    peers = [peer for peer in cluster.responding_nodes if main and peer.name in main.viewers and peer.name != node]
    samples = [sample for peer in peers for sample in peer.last_samples.or_else(())]
    newest = {sample.vmid: sample for sample in sorted(samples, key=_rank)}
    owned = reported_on(cluster, node)
    return {
        vmid: sample.stopped_since is None
        for vmid, sample in newest.items()
        if vmid in owned
        and 0 <= left_at - sample.at <= MAX_AGE_SECONDS
        and (sample.stopped_since is None or sample.at - sample.stopped_since >= MIN_STOPPED_SECONDS)
    }


def _rank(sample: LastSample) -> tuple[int, int]:
    """The newest sample is the best. Of its copies, prefer the longest history: a node that has rebooted has a gap."""
    return sample.at, -(sample.stopped_since or 0)
