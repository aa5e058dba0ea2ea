"""What a guest's configuration was when a snapshot was taken, and what going back would change."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from parsers.guest_conf import Options
from pvefleet.cluster.report_fields import cluster_name
from pvefleet.cluster.unread_sources import require_read
from pvefleet.core.errors import UsageError
from pvefleet.core.program import PROGRAM
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.snapshots.report import SnapshotConfigReport
from pvefleet.snapshots.snapshot_guests import only

_OWN = re.compile(r"snaptime|parent|snapstate|vmstate|running(?:machine|cpu|-nets-host-mtu)|lock|digest|unused[0-9]+")
"""What a snapshot, or the guest as it is, has for itself: a rollback does not bring it back."""


def snapshot_config(facts: ClusterFacts, selector: str, name: str, *, diff: bool) -> SnapshotConfigReport:
    """Return the report of ``snapshot.config``; with *diff* what going back would change."""
    require_read(facts, "guests_owned", "guests.files")
    guest = only(facts, selector)
    snapshot = next((one for one in guest.conf.snapshots if one.name == name), None) if guest.conf else None
    if guest.conf is None or snapshot is None:
        why = "the configuration could not be read" if guest.conf is None else f"there is no snapshot named {name}"
        raise UsageError(f"guest {guest.vmid}: {why}", hint=f"list the snapshots: {PROGRAM} snapshot.list")
    then = settings(snapshot.options)
    changes = tuple(changed(settings(guest.conf.options), then)) if diff else None
    about = cluster_name(facts), guest.vmid, guest.node, name
    return SnapshotConfigReport(*about, tuple(then), changes, facts.taken_at)


def settings(options: Options) -> Sequence[tuple[str, str]]:
    """Return what a rollback brings back, sorted by key."""
    return sorted(pair for pair in options if not _OWN.fullmatch(pair[0]))


def changed(now: Sequence[tuple[str, str]], then: Sequence[tuple[str, str]]) -> Iterator[str]:
    """Yield what differs, key by key: ``-`` as it is now, ``+`` as it was."""
    before, after = set(now), set(then)
    for key, value in sorted({*now, *then}, key=lambda pair: (pair[0], pair in after)):
        if ((key, value) in before) != ((key, value) in after):
            yield f"{'+' if (key, value) in after else '-'}{key}: {value}"
