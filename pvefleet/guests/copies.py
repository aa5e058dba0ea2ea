"""What a node really has of a guest: one moment that all of its disks have in common, by the pool's own snapshots.

A run of replication copies disk after disk, so one that was cut leaves some of them newer than others. Only the last
moment common to all is a state that the guest ever was in. Any job's snapshots will do: they are named by job and by
when the run began, and may have come along with another job's stream.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache

from pvefleet.facts.zfs import Dataset
from pvefleet.guests.guest_needs import LocalDisk, Needs
from pvefleet.guests.replica_tail import MOUNTED, Pool

_REPLICATION = re.compile(r"__replicate_[1-9][0-9]{2,8}-[0-9]{1,9}_([0-9]{1,12})__")


def moment_of(snapshot: str) -> int | None:
    """Return when the run began that made this snapshot, in seconds since the epoch; None where none did."""
    match = _REPLICATION.fullmatch(snapshot)
    return int(match[1]) if match else None


def latest_common(held: Sequence[frozenset[str] | set[str]]) -> tuple[int, str] | None:
    """Return the latest moment of replication that is in every set of snapshots, with its name; None where none is."""
    common = held[0].intersection(*held[1:]) if held else ()
    return max(((moment, name) for name in common if (moment := moment_of(name)) is not None), default=None)


@dataclass(frozen=True, slots=True)
class Copy:
    """A node's copy of a guest's local disks.

    Attributes:
        lacks: why it is none, a clause; empty where it serves.
        moment: when the run began that all disks have in common, in seconds since the epoch; None without local disks.
        taken: when the last of its snapshots was really taken, where that was later than the moment.
        behind: the datasets that hold something later than that moment, which is lost when they are taken back to it.
        written: the datasets that somebody has written to since, which replication never does: the guest ran there.
    """

    lacks: str = ""
    moment: int | None = None
    snapshot: str = ""
    taken: int | None = None
    behind: tuple[str, ...] = ()
    written: tuple[str, ...] = ()


NONE = Copy("no replica of the guest's disks")


def copy_of(disks: Sequence[LocalDisk], pool: Pool, *, left: bool = False) -> Copy:
    """Return the copy that a node with this *pool* has of a guest's *disks*.

    Where replication to the node is off (*left*), the guest may have run there itself. Then every byte written counts,
    and a newest snapshot that is not replication's own keeps what was written.
    """
    if not disks:
        return Copy()
    datasets = pool.datasets
    missing = [disk.key for disk in disks if disk.dataset not in datasets]
    if missing:
        return NONE if len(missing) == len(disks) else Copy(f"the replica is missing disk {', '.join(missing)}")
    held = [pool.snapshots.get(disk.dataset, ()) for disk in disks]
    latest = latest_common([{one.name for one in snapshots} for snapshots in held])
    if latest is None:
        return Copy("the replica's disks have no replication snapshot in common")
    moment, snapshot = latest
    behind, written = [], []
    for disk, snapshots in zip(disks, held, strict=True):
        found, newest = datasets[disk.dataset], snapshots[-1].name
        if (found.written and (written_to(found) or left)) or (left and moment_of(newest) is None):
            written.append(disk.dataset)
        if newest != snapshot:
            behind.append(disk.dataset)
    taken = max(one.created for snapshots in held for one in snapshots if one.name == snapshot)
    return Copy("", moment, snapshot, taken if taken > moment else None, tuple(behind), tuple(written))


def written_to(dataset: Dataset) -> bool:
    """Was anything written there since the last snapshot? A file system is written to by being mounted."""
    return dataset.written > (0 if dataset.volume else MOUNTED)


def stale(guest: Needs, pool: Pool) -> Iterator[str]:
    """Yield what came into the configuration after the copy was made, and what mends that.

    The guest starts all the same. But a snapshot that only the configuration has cannot be deleted, and leaves a lock.
    """
    program = "qm" if guest.type == "qemu" else "pct"
    memories = dict(guest.memories)
    for name in guest.snapshots:
        remove = f"{program} delsnapshot {guest.vmid} {name} --force 1"
        if any(all(one.name != name for one in pool.snapshots.get(disk.dataset, ())) for disk in guest.disks):
            yield f"snapshot {name} was taken after the last replication and is not in the replica; delete it: {remove}"
        elif name in memories and memories[name] not in pool.datasets:
            yield (
                f"snapshot {name} cannot be rolled back because its RAM state is not in the replica; delete it: "
                f"{remove}"
            )
    for disk in guest.disks:
        found = pool.datasets.get(disk.dataset)
        if found and found.volsize and disk.size and bytes_of(disk.size) not in (None, found.volsize):
            rescan = "qm disk rescan" if guest.type == "qemu" else "pct rescan"
            size = f"{found.volsize / 2**30:g}G"
            yield (
                f"{disk.key} was resized after the last replication, and the replica has {size}; update the "
                f"configuration: {rescan} --vmid {guest.vmid}"
            )


@lru_cache(maxsize=1024)
def bytes_of(size: str) -> int | None:
    """Return how many bytes Proxmox VE means by ``32G``; None where it is no size."""
    match = re.fullmatch(r"([0-9]+(?:\.[0-9]+)?)([KMGT]?)", size)
    return int(float(match[1]) * 1024 ** " KMGT".index(match[2] or " ")) if match else None
