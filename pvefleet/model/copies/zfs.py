"""Find the copies of a guest's disks in the ZFS pools of one node.

Replication copies one disk after another, so an interrupted run leaves some disks newer than others. Only a snapshot
that all disks of a replica share is a state that the guest was ever in. The snapshots of any job qualify: their names
contain the job and the start time of the run, and they may have arrived in the stream of another job. The disks of a
former owner need no snapshot, because the guest stopped writing to all of them at once.

A copy has only the VMID in its name, and it outlives its guest after ``qm destroy --purge`` or ``pvesr delete --keep``.
It may therefore belong to an earlier guest with the same VMID.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Protocol

from pvefleet.core.formatting import span
from pvefleet.core.storage.naming import base_name
from pvefleet.model.copies.copy import NO_REPLICA, NOT_MATCHED, Copy, CopyKind, best_copy
from pvefleet.model.maybe import Maybe
from pvefleet.model.replicas.target_only import Pool
from pvefleet.model.replicas.volumes import latest_common_snapshot, replication_time_of

if TYPE_CHECKING:
    from pvefleet.model.guests.owed import Departure

_SET_ASIDE = re.compile(r"(?P<parent>.*)/(?P<prefix>salvage-(?P<time>[0-9]+)|old-[0-9.]+)-(?P<name>[^/]+)")
_SAVED = re.compile(r"salvage-([0-9]+)")
MAX_COUNTER = 1000
"""The number in a salvaged name is the time of the data. If that was unknown, the number counts from 0."""


@dataclass(frozen=True, slots=True)
class LocalDisk:
    """A disk on local ZFS, such as ``scsi0`` with ``32G``. Its dataset has the same name on every node."""

    key: str
    dataset: str
    size: str = ""
    volume: str = ""


class GuestDisks(Protocol):
    """A guest, as far as its copies depend on it."""

    @property
    def vmid(self) -> int:
        """The guest's ID."""

    @property
    def created(self) -> int:
        """The Unix time of the guest's creation, or 0."""

    @property
    def disks(self) -> Sequence[LocalDisk]:
        """The guest's disks on local ZFS."""


def copy_in_pool(
    guest: GuestDisks, pool: Pool, *, now: float, may_have_run: bool = False, departure: Departure | None = None
) -> Copy:
    """Return the best of :func:`copies_in_pool`, or else one whose ``problem`` says why the node has none."""
    if not guest.disks:
        return Copy()
    copies = list(copies_in_pool(guest, pool, now=now, may_have_run=may_have_run, departure=departure))
    return best_copy(copies) or next(iter(copies), NO_REPLICA)


def copies_in_pool(
    guest: GuestDisks, pool: Pool, *, now: float, may_have_run: bool = False, departure: Departure | None = None
) -> Iterator[Copy]:
    """Yield the copy under the names of the guest's disks, and then each set of renamed disks.

    Args:
        now: the Unix time up to which the guest's node can have run. A later creation time comes from a wrong clock.
        may_have_run: replication to the node is disabled, so writes of unknown cause may be the guest's own.
        departure: the record that the guest has left this node.
    """
    if unavailable := pool.unavailable(disk.dataset for disk in guest.disks):
        yield Copy(unavailable.explanation, node=pool.node)
        return
    datasets = [disk.dataset for disk in guest.disks]
    old = _old_datasets(guest, departure)
    found = list(_set_aside(guest.vmid, {*datasets, *(old or ())}, pool))
    # After the salvage, a dataset with the old name is a new transfer, which may be incomplete.
    is_salvaged = departure is not None and any((copy.time or 0) >= departure.at > 0 for copy, _ in found)
    left = None if is_salvaged else departure
    if left and old != datasets and _were_saved(datasets, pool, since=left.at):
        # An unfinished failover has renamed the disks. The later time keeps that fact, also in a salvaged name.
        left = replace(left, at=left.at + 1)
    for names in (old, datasets) if old and old != datasets else (datasets,):
        if present := {name: name for name in names if name in pool.datasets}:
            copy = _in_place(list(present), pool, may_have_run, left)
            if names is datasets or _has_old_names(copy, departure):
                found.insert(0, (copy, present))
                break
    for copy, volumes in found:
        has_old_names = _has_old_names(copy, departure)
        names = old if old and has_old_names else datasets
        missing = tuple(disk.key for disk, name in zip(guest.disks, names, strict=True) if name not in volumes)
        held = tuple(volumes[name] for name in names if name in volumes)
        copy = replace(copy, node=pool.node, volumes=held, missing=missing, is_recorded=departure is not None)
        if missing:
            yield replace(copy, problem=f"{replace(copy, node='').noun} is missing disk {', '.join(missing)}")
        elif copy.time is not None and is_of_earlier_guest(guest, copy.time, now=now):
            problem = (
                f"the replica belongs to an earlier guest with VMID {guest.vmid}: it was last updated "
                f"{span(guest.created - copy.time)} before this guest was created"
            )
            yield replace(copy, problem=problem, of_earlier_guest=True)
        elif has_old_names and old is None:
            yield replace(copy, problem=NOT_MATCHED)
        else:
            yield copy


def is_of_earlier_guest(guest: GuestDisks, time: int, *, now: float) -> bool:
    """Check that a copy from *time* is older than the guest. *now* is as for :func:`copies_in_pool`."""
    return time < guest.created <= now


def _old_datasets(guest: GuestDisks, departure: Departure | None) -> list[str] | None:
    """Return the dataset that each of the guest's disks had at the departure, if that is known."""
    volumes = departure and departure.old_volumes({disk.key: disk.volume for disk in guest.disks})
    if not volumes:
        return None
    pairs = zip(guest.disks, volumes, strict=True)
    return [f"{disk.dataset.rpartition('/')[0]}/{base_name(volume.partition(':')[2])}" for disk, volume in pairs]


def _has_old_names(copy: Copy, departure: Departure | None) -> bool:
    """Check that the guest has left the copy behind at its departure, or earlier."""
    return departure is not None and copy.has_own_writes and (not departure.at or (copy.time or 0) <= departure.at)


def _were_saved(datasets: Sequence[str], pool: Pool, *, since: int) -> bool:
    """Check for the snapshot that a failover takes of old disks, once they have the names of the present disks."""
    saved = (_SAVED.fullmatch(snapshot.name) for name in datasets for snapshot in pool.snapshots.get(name, ()))
    return any(match and int(match[1]) >= since > 0 for match in saved)


def _in_place(datasets: Sequence[str], pool: Pool, may_have_run: bool, departure: Departure | None) -> Copy:
    snapshots = {name: [entry.name for entry in pool.snapshots.get(name, ())] for name in datasets}
    latest = latest_common_snapshot([set(names) for names in snapshots.values()])
    failed_at = departure.at if departure else 0
    if latest is None:
        is_received = any(
            (replication_time_of(name) or 0) > failed_at for names in snapshots.values() for name in names
        )
        if failed_at and departure and departure.volumes and not is_received:
            return Copy(time=failed_at, kind=CopyKind.FORMER_OWNER, is_unique=Maybe.YES)
        return Copy("the replica's disks have no replication snapshot in common")
    time, snapshot = latest
    later = {dataset: names[names.index(snapshot) + 1 :] for dataset, names in snapshots.items()}
    may_have_run |= failed_at >= time
    written, unverified = [], []
    for dataset, names in later.items():
        changed = pool.has_changed(dataset)
        ends_with_other = bool(names) and replication_time_of(names[-1]) is None
        if changed or (may_have_run and ends_with_other) or (changed is None and (may_have_run or names)):
            written.append(dataset)
        elif changed is None:
            unverified.append(dataset)
    runs = [run for names in later.values() for name in names if (run := replication_time_of(name))]
    # A run after the failure may have overwritten only some of the disks.
    if written and may_have_run and all(run <= failed_at for run in runs):
        return Copy(time=max(time, failed_at), kind=CopyKind.FORMER_OWNER, is_unique=Maybe.YES, snapshot=snapshot)
    taken = max(entry.created for name in datasets for entry in pool.snapshots[name] if entry.name == snapshot)
    others = {name for names in later.values() for name in names if replication_time_of(name) is None}
    return Copy(
        time=time,
        snapshot=snapshot,
        taken_at=taken if taken > time else None,
        newer_datasets=tuple(dataset for dataset, names in later.items() if names),
        modified_datasets=tuple(written),
        unverified_datasets=tuple(unverified),
        newer_snapshots=tuple(sorted(others)),
    )


def _set_aside(vmid: int, datasets: Set[str], pool: Pool) -> Iterator[tuple[Copy, Mapping[str, str]]]:
    """Yield each set that has one of the *datasets* under a new name, with their present names by their original names.

    The disks of one salvage have the time of their data in their names. Disks of different times are different sets.
    """
    sets: dict[tuple[str, int], dict[str, str]] = {}
    for dataset in pool.set_aside.get(vmid, ()):
        if match := _SET_ASIDE.fullmatch(dataset):
            volumes = sets.setdefault((match["prefix"], int(match["time"] or 0)), {})
            volumes[f"{match['parent']}/{match['name']}"] = dataset
    for (prefix, number), volumes in sorted(sets.items(), reverse=True):
        if not datasets.isdisjoint(volumes):
            is_salvage = prefix.startswith("salvage")
            time = number if number > MAX_COUNTER else 0
            problem = "" if time else f"the age of the renamed disks {prefix}-* is unknown"
            is_unique = Maybe.YES if is_salvage else Maybe.UNKNOWN
            yield Copy(problem, time or None, CopyKind.SALVAGED, is_unique=is_unique), volumes
