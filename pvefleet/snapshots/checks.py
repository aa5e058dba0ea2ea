"""Snapshots: the tree of each guest, whole or half made, and by whom; the report of ``snapshot.list``."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from functools import lru_cache
from itertools import pairwise

from parsers.guest_conf import GuestConf, GuestSnapshot
from pvefleet.cluster.report_fields import common
from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.guests import BACKUP_SNAPSHOT_LEFT, SNAPSHOT_TREE_BROKEN, SNAPSHOTS_FROM_FUTURE
from pvefleet.guests.guest_inventory import Guest
from pvefleet.guests.guest_list import choose
from pvefleet.guests.selector import Selector
from pvefleet.snapshots.report import (
    GuestSnapshots,
    ListedSnapshot,
    SnapshotListReport,
    SnapshotOrigin,
    SnapshotState,
)

_STATES = {"": SnapshotState.COMPLETE, "prepare": SnapshotState.MAKING, "delete": SnapshotState.DELETING}
_INTERNAL = (
    ("__replicate_", SnapshotOrigin.REPLICATION),
    ("__migration__", SnapshotOrigin.MIGRATION),
    ("__base__", SnapshotOrigin.TEMPLATE),
)
_AUTOMATIC = re.compile(r"auto(?:[^0-9]*[0-9]){8}", re.IGNORECASE)
"""``autodaily240101000000``, ``autohourly_2024_01_01T00_00_00``: a schedule's name and a date at least."""
_VOLUME = re.compile(r"/(?:vm|base|subvol|basevol)-([0-9]+)-(?:[^/@]*@(.+)|state-([^/@]+))$")
"""A snapshot of a guest's volume, or the memory that one has saved."""
_CLOCK_SECONDS = 60
"""A snapshot may be this far in the future before it is a finding: clocks are never quite the same."""
_LAST_SECOND = 253_402_300_799
"""The end of the year 9999: what a date can say at most."""


def snapshot_list(facts: ClusterFacts, selector: Selector, on: Sequence[str] = ()) -> SnapshotListReport:
    """Return the report of ``snapshot.list``."""
    chosen = choose(facts, selector, on)
    now = int(datetime.fromisoformat(facts.taken_at).timestamp())
    sizes = _sizes(facts)
    guests = tuple(guest_snapshots(guest, now, sizes.get((guest.node, guest.vmid), {})) for guest in chosen.guests)
    every = [one for guest in guests for one in guest.snapshots or ()]
    found = [*chosen.findings]
    for guest, listed in zip(chosen.guests, guests, strict=True):
        found += snapshot_findings(guest, listed)
    found += _future(facts.cluster or "cluster", guests)
    return SnapshotListReport(
        **common(facts, found, unclear=chosen.unclear),
        selector=selector.text,
        guests_total=len(chosen.inventory.guests),
        snapshots_total=len(every),
        ram_total=sum(one.ram for one in every),
        guests=guests,
    )


def _sizes(facts: ClusterFacts) -> Mapping[tuple[str, int], Mapping[str, int]]:
    """Return what the snapshots of each guest take on its disks, by node and number, and then by name."""
    found: dict[tuple[str, int], dict[str, int]] = {}
    for node in facts.responding_nodes:
        for full, size in ((node.snapshot_sizes.value if node.snapshot_sizes else None) or {}).items():
            match = _VOLUME.search(full)
            if match is not None:
                names = found.setdefault((node.name, int(match[1])), {})
                name = match[2] or match[3]
                names[name] = names.get(name, 0) + size
    return found


def guest_snapshots(guest: Guest, now: int, sizes: Mapping[str, int]) -> GuestSnapshots:
    """Return a guest's snapshots as a tree.

    *now* are seconds since the epoch, *sizes* bytes by name, as far as the storage tells.
    """
    conf = guest.conf
    return GuestSnapshots(
        vmid=guest.vmid,
        type=guest.type,
        name=guest.name,
        node=guest.node,
        config_from=guest.config_from if conf else "",
        lock=guest.lock,
        current_parent=_current_parent(conf) if conf else None,
        snapshots=tuple(_listed(guest, one, depth, parent, now, sizes) for one, depth, parent in tree(conf))
        if conf
        else None,
    )


def tree(conf: GuestConf) -> Iterator[tuple[GuestSnapshot, int, str | None]]:
    """Yield each snapshot once, after the one it stands on, siblings by age: the snapshot, its depth, its parent.

    One whose parent does not exist stands alone, and so does the first of a circle.
    """
    if not conf.snapshots:
        return
    ordered = sorted(conf.snapshots, key=lambda one: (one.snaptime or 0, one.name))
    # Most stand one on the other, as they were taken.
    if ordered[0].parent is None and all(one.parent == before.name for before, one in pairwise(ordered)):
        yield ordered[0], 0, None
        yield from ((one, depth, one.parent) for depth, one in enumerate(ordered[1:], 1))
        return
    names = {one.name for one in ordered}
    children: dict[str | None, list[GuestSnapshot]] = {}
    for one in ordered:
        children.setdefault(one.parent if one.parent in names else None, []).append(one)
    seen: set[str] = set()
    # What is left after the roots stands in a circle: its eldest is taken for a root, until nothing is left.
    for root in (*children.get(None, ()), *ordered):
        todo: list[tuple[GuestSnapshot, int, str | None]] = [(root, 0, None)]
        while todo:
            one, depth, parent = todo.pop()
            if one.name not in seen:
                seen.add(one.name)
                yield one, depth, parent
                todo += [(child, depth + 1, one.name) for child in reversed(children.get(one.name, ()))]


def taken_at(snapshot: GuestSnapshot) -> str | None:
    """Return when a snapshot was taken, UTC ISO 8601; None where its configuration does not say."""
    if snapshot.snaptime is None or snapshot.snaptime > _LAST_SECOND:
        return None
    return datetime.fromtimestamp(snapshot.snaptime, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


@lru_cache(maxsize=4096)
def origin(kind: str, name: str) -> SnapshotOrigin:
    """Return who made a snapshot *name* of a guest of this *kind*, as far as that tells."""
    if _AUTOMATIC.match(name):
        return SnapshotOrigin.AUTOMATIC
    for prefix, known in _INTERNAL:
        if name.startswith(prefix):
            return known
    return SnapshotOrigin.BACKUP if kind == "lxc" and name == "vzdump" else SnapshotOrigin.MANUAL


def snapshot_findings(guest: Guest, listed: GuestSnapshots) -> Iterator[Finding]:
    """Yield what is wrong with the tree of one guest's snapshots, and what a backup left there."""
    for one in listed.snapshots or ():
        if one.origin is SnapshotOrigin.BACKUP and not one.snapstate and guest.at_work is False:
            message = f"a backup left snapshot {one.name} behind on CT {guest.vmid}"
            yield BACKUP_SNAPSHOT_LEFT.finding(str(guest.vmid), message)
    broken = list(_broken(guest.conf, listed)) if guest.conf else []
    if broken:
        yield SNAPSHOT_TREE_BROKEN.finding(
            str(guest.vmid), f"the snapshot tree of guest {guest.vmid} has invalid parent references", broken
        )


def _future(cluster: str, guests: Sequence[GuestSnapshots]) -> Iterator[Finding]:
    ahead = [
        f"{guest.vmid}/{one.name}: {one.taken_at}"
        for guest in guests
        for one in guest.snapshots or ()
        if one.age_seconds is not None and one.age_seconds < -_CLOCK_SECONDS
    ]
    if ahead:
        number = "1 snapshot is" if len(ahead) == 1 else f"{len(ahead)} snapshots are"
        yield SNAPSHOTS_FROM_FUTURE.finding(cluster, f"{number} dated in the future", ahead)


def _broken(conf: GuestConf, listed: GuestSnapshots) -> Iterator[str]:
    names = {one.name for one in conf.snapshots}
    placed = {one.name: one.parent for one in listed.snapshots or ()}
    for one in conf.snapshots:
        if one.parent is not None and placed[one.name] is None:
            why = "which forms a cycle" if one.parent in names else "which does not exist"
            yield f"snapshot {one.name} has the parent {one.parent}, {why}"
    parent = conf.get("parent")
    if parent is not None and parent not in names:
        yield f"the current state has the parent {parent}, which does not exist"


def _current_parent(conf: GuestConf) -> str | None:
    parent = conf.get("parent")
    return parent if any(one.name == parent for one in conf.snapshots) else None


def _listed(
    guest: Guest, one: GuestSnapshot, depth: int, parent: str | None, now: int, sizes: Mapping[str, int]
) -> ListedSnapshot:
    taken = taken_at(one)
    snapstate = one.snapstate or ""
    return ListedSnapshot(
        name=one.name,
        parent=parent,
        depth=depth,
        taken_at=taken,
        age_seconds=None if taken is None else now - (one.snaptime or 0),
        ram=one.vmstate,
        bytes=sizes.get(one.name),
        state=_STATES.get(snapstate, SnapshotState.OTHER),
        snapstate=snapstate,
        at_work=guest.at_work if snapstate else None,
        origin=origin(guest.type, one.name),
        description=one.description,
    )
