"""Replication during a failover: which jobs would overwrite data that is still needed, and which may continue."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from pvefleet.cluster import expected_votes as expected
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.failover.decision import Relocated
from pvefleet.guests.copies import moment_of
from pvefleet.guests.gates import speaking
from pvefleet.guests.replica_tail import Pool, pool_of, tails_between
from pvefleet.guests.replication_jobs import view_of_record
from pvefleet.guests.replication_view import ReplicationView


@dataclass(frozen=True, slots=True)
class JobsAround:
    """The enabled replication jobs of the guests that move.

    Attributes:
        stopped: jobs that stay disabled. After the move, their target is the failed node, or a node with data that the
            guest's chosen replica lacks.
        held: jobs that are disabled only until the guests have moved.
    """

    stopped: tuple[str, ...]
    held: tuple[str, ...]


def jobs_around(facts: ClusterFacts, going: Sequence[Relocated]) -> JobsAround:
    """Return which replication jobs of the moving guests must be disabled, and for how long."""
    by_vmid = {guest.vmid: guest for guest in going}
    view = view_of_record(facts)
    if view is None:
        return JobsAround((), ())
    pools = {node.name: pool_of(facts, node.name) for node in speaking(facts)}
    newest = {name: _newest(pool) for name, pool in pools.items() if pool}
    stopped, held = [], []
    for job in view.jobs:
        guest = by_vmid.get(job.guest)
        if guest is None or job.disabled:
            continue
        source, target = pools.get(guest.target), pools.get(job.target)
        # Proxmox VE reverses the job whose target is the guest's new node.
        if (
            job.target == guest.target
            or source is None
            or target is None
            or newest[job.target].get(job.guest, 0) > (guest.moment or 0)
            or _takes_away(view, job.id, (guest.target, source), (job.target, target))
        ):
            stopped.append(job.id)
        else:
            held.append(job.id)
    return JobsAround(tuple(stopped), tuple(held))


def _takes_away(view: ReplicationView, job: str, source: tuple[str, Pool], target: tuple[str, Pool]) -> bool:
    """Return whether a run would destroy writes on its target, or snapshots that the new source lacks.

    If the volumes have no common snapshot, the run fails with an error and destroys nothing.
    """
    found = tails_between(view, job, source, target)
    return found is None or any(not tail.stranger for tail in found)


def _newest(pool: Pool) -> dict[int, int]:
    """Return the time of the latest replication snapshot of each guest's volumes."""
    latest: dict[int, int] = {}
    for dataset, snapshots in pool.snapshots.items():
        vmid = dataset.rpartition("/")[2].split("-")[1]
        for snapshot in snapshots:
            latest[int(vmid)] = max(latest.get(int(vmid), 0), moment_of(snapshot.name) or 0)
    return latest


def forced_quorum(facts: ClusterFacts) -> bool:
    """Return whether /etc/pve is writable without a majority: with lowered expected votes, or in local mode.

    In local mode, pmxcfs reports no cluster.
    """
    if any(node.members.value and node.members.value.cluster is None for node in speaking(facts)):
        return True
    seen, configured = expected.view(facts), expected.configured_votes(facts)
    return seen is not None and configured is not None and seen.expected_votes < configured
