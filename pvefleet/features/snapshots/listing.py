"""Build the report of ``snapshot.list``: each guest's snapshot tree, with each snapshot's state and origin."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import pairwise

from parsers.guest_conf import GuestConf, GuestSnapshot
from pvefleet.core.finding import Finding
from pvefleet.core.findings.guests import BACKUP_SNAPSHOT_LEFT, SNAPSHOT_TREE_BROKEN, SNAPSHOTS_DATED_IN_FUTURE
from pvefleet.core.formatting import utc_time
from pvefleet.core.grouping import grouped
from pvefleet.core.node_runtime.allow_list.lines import without_digits
from pvefleet.features.guests.listing import match_guests
from pvefleet.features.guests.selector import Selector
from pvefleet.features.reporting.fields import common_fields
from pvefleet.features.snapshots.report import (
    GuestSnapshots,
    ListedSnapshot,
    SnapshotListReport,
    SnapshotOrigin,
    SnapshotState,
)
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest

_STATES = {"": SnapshotState.COMPLETE, "prepare": SnapshotState.MAKING, "delete": SnapshotState.DELETING}
_INTERNAL = (
    ("__replicate_", SnapshotOrigin.REPLICATION),
    ("__migration__", SnapshotOrigin.MIGRATION),
    ("__base__", SnapshotOrigin.TEMPLATE),
)
_AUTOMATIC = re.compile(r"auto(?:[^0-9]*[0-9]){8}", re.IGNORECASE)
"""Matches a schedule's name and at least a date: ``autodaily240101000000``, ``autohourly_2024_01_01T00_00_00``."""
_VOLUME = re.compile(r"/(?:vm|base|subvol|basevol)-([0-9]+)-(?:[^/@]*@(.+)|state-([^/@]+))$")
"""Matches a snapshot of a guest's volume, or the volume with a snapshot's saved RAM."""
MAX_CLOCK_SKEW = 60
"""The tolerated clock skew: a snapshot may be dated this far in the future without causing a finding."""
_LAST_SECOND = 253_402_300_799
"""The end of the year 9999, which is the latest time that datetime supports."""


def snapshot_list(cluster: Cluster, selector: Selector, on: Sequence[str] = ()) -> SnapshotListReport:
    """Return the report of ``snapshot.list``."""
    chosen = match_guests(cluster, selector, on)
    now = cluster.polled_at
    sizes = _sizes(cluster)
    guests = tuple(guest_snapshots(guest, now, sizes.get((guest.node, guest.vmid), {})) for guest in chosen.guests)
    snapshots = [snapshot for guest in guests for snapshot in guest.snapshots or ()]
    findings = [*chosen.findings]
    for guest, listed in zip(chosen.guests, guests, strict=True):
        findings += snapshot_findings(guest, listed)
    in_future = [
        f"{guest.vmid}/{snapshot.name}: {snapshot.taken_at}"
        for guest in guests
        for snapshot in guest.snapshots or ()
        if snapshot.age_seconds is not None and snapshot.age_seconds < -MAX_CLOCK_SKEW
    ]
    findings += future_findings(cluster.name or "cluster", in_future)
    return SnapshotListReport(
        **common_fields(cluster, findings, unparsable=chosen.unparsable),
        selector=selector.text,
        guests_total=len(chosen.inventory.guests),
        snapshots_total=len(snapshots),
        ram_total=sum(snapshot.ram for snapshot in snapshots),
        guests=guests,
    )


def _sizes(cluster: Cluster) -> Mapping[tuple[str, int], Mapping[str, int]]:
    """Return the disk space that each snapshot uses, keyed by node and VMID and then by snapshot name."""
    sizes: dict[tuple[str, int], dict[str, int]] = {}
    for node in cluster.responding_nodes:
        for full_name, size in node.zfs_snapshot_sizes.or_else({}).items():
            match = _VOLUME.search(full_name)
            if match is not None:
                names = sizes.setdefault((node.name, int(match[1])), {})
                name = match[2] or match[3]
                names[name] = names.get(name, 0) + size
    return sizes


def guest_snapshots(guest: Guest, now: int, sizes: Mapping[str, int]) -> GuestSnapshots:
    """Return a guest's snapshots as a tree.

    *now* is in seconds since the epoch. *sizes* maps snapshot names to bytes, if the storage reports them.
    """
    conf = guest.conf
    return GuestSnapshots(
        vmid=guest.vmid,
        type=guest.type,
        name=guest.name.or_none,
        node=guest.node,
        config_from=guest.config_from if conf else "",
        lock=guest.lock.or_none,
        current_parent=_current_parent(conf) if conf else None,
        snapshots=tuple(
            _listed(guest, snapshot, depth, parent, now, sizes) for snapshot, depth, parent in walk_snapshot_tree(conf)
        )
        if conf
        else None,
    )


def walk_snapshot_tree(conf: GuestConf) -> Iterator[tuple[GuestSnapshot, int, str | None]]:
    """Yield ``(snapshot, depth, parent)`` once per snapshot, with parents before children and siblings by age.

    A snapshot whose parent does not exist becomes a root, and so does the oldest snapshot of a cycle.
    """
    if not conf.snapshots:
        return
    ordered = sorted(conf.snapshots, key=lambda snapshot: (snapshot.snaptime or 0, snapshot.name))
    # Fast path: most snapshots form a single chain in chronological order.
    if ordered[0].parent is None and all(snapshot.parent == previous.name for previous, snapshot in pairwise(ordered)):
        yield from ((snapshot, depth, snapshot.parent) for depth, snapshot in enumerate(ordered))
        return
    names = {snapshot.name for snapshot in ordered}
    children = grouped((snapshot.parent if snapshot.parent in names else None, snapshot) for snapshot in ordered)
    seen: set[str] = set()
    # Snapshots that no root leads to are in a cycle. Treat the oldest as a root until none remains.
    for root in (*children.get(None, ()), *ordered):
        todo: list[tuple[GuestSnapshot, int, str | None]] = [(root, 0, None)]
        while todo:
            snapshot, depth, parent = todo.pop()
            if snapshot.name not in seen:
                seen.add(snapshot.name)
                yield snapshot, depth, parent
                todo += [(child, depth + 1, snapshot.name) for child in reversed(children.get(snapshot.name, ()))]


def taken_at(snapshot: GuestSnapshot) -> str | None:
    """Return the time of a snapshot in UTC ISO 8601, or None if its configuration has no valid time."""
    if snapshot.snaptime is None or snapshot.snaptime > _LAST_SECOND:
        return None
    return utc_time(snapshot.snaptime)


@lru_cache(maxsize=4096)
def snapshot_origin(kind: str, name: str) -> SnapshotOrigin:
    """Infer from its *name* what created a snapshot of a guest of type *kind*."""
    if _AUTOMATIC.match(name):
        return SnapshotOrigin.AUTOMATIC
    for prefix, internal_origin in _INTERNAL:
        if name.startswith(prefix):
            return internal_origin
    return SnapshotOrigin.BACKUP if kind == "lxc" and name == "vzdump" else SnapshotOrigin.MANUAL


def snapshot_findings(guest: Guest, listed: GuestSnapshots) -> Iterator[Finding]:
    """Yield findings for a guest's invalid snapshot tree and for snapshots that a backup left behind."""
    for snapshot in listed.snapshots or ():
        if snapshot.origin is SnapshotOrigin.BACKUP and not snapshot.snapstate and guest.has_running_task.is_no:
            message = f"a backup left snapshot {snapshot.name} behind on CT {guest.vmid}"
            yield BACKUP_SNAPSHOT_LEFT.finding(str(guest.vmid), message)
    broken = list(_invalid_parents(guest.conf, listed)) if guest.conf else []
    if broken:
        yield SNAPSHOT_TREE_BROKEN.finding(
            str(guest.vmid), f"the snapshot tree of guest {guest.vmid} has invalid parent references", broken
        )


def future_findings(cluster: str, in_future: Sequence[str]) -> Iterator[Finding]:
    """Yield a finding if snapshots are dated in the future. *in_future* has one line of evidence for each."""
    if in_future:
        number = "1 snapshot is" if len(in_future) == 1 else f"{len(in_future)} snapshots are"
        yield SNAPSHOTS_DATED_IN_FUTURE.finding(cluster, f"{number} dated in the future", in_future)


def _invalid_parents(conf: GuestConf, listed: GuestSnapshots) -> Iterator[str]:
    names = {snapshot.name for snapshot in conf.snapshots}
    tree_parents = {snapshot.name: snapshot.parent for snapshot in listed.snapshots or ()}
    for snapshot in conf.snapshots:
        if snapshot.parent is not None and tree_parents[snapshot.name] is None:
            reason = "which forms a cycle" if snapshot.parent in names else "which does not exist"
            yield f"snapshot {snapshot.name} has the parent {snapshot.parent}, {reason}"
    parent = conf.get("parent")
    if parent is not None and parent not in names:
        yield f"the current state has the parent {parent}, which does not exist"


def _current_parent(conf: GuestConf) -> str | None:
    parent = conf.get("parent")
    return parent if any(snapshot.name == parent for snapshot in conf.snapshots) else None


def _listed(
    guest: Guest, snapshot: GuestSnapshot, depth: int, parent: str | None, now: int, sizes: Mapping[str, int]
) -> ListedSnapshot:
    taken = taken_at(snapshot)
    snapstate = snapshot.snapstate or ""
    return ListedSnapshot(
        name=snapshot.name,
        parent=parent,
        depth=depth,
        taken_at=taken,
        age_seconds=None if taken is None else now - (snapshot.snaptime or 0),
        ram=snapshot.vmstate,
        bytes=sizes.get(snapshot.name),
        state=_STATES.get(snapstate, SnapshotState.OTHER),
        snapstate=snapstate,
        at_work=guest.has_running_task.value if snapstate else None,
        origin=snapshot_origin(guest.type, snapshot.name),
        description=without_digits(snapshot.description),
    )
