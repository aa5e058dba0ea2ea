"""The datasets of a node's ZFS pools and the snapshots of guest volumes, which show a replica's content and age.

This needs neither quorum nor /etc/pve. A hung pool costs the source's timeout and affects only this section.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from parsers import zfs_list
from parsers.errors import ParseError
from parsers.zfs_list import ZfsEntry
from pvefleet.facts.observation import Seen
from pvefleet.facts.probes import exec_unless_stuck
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source
from pvefleet.facts.storage.zfs_pools import STATES_SOURCE, imported_pools


@dataclass(frozen=True, slots=True)
class Dataset:
    """One file system or volume. Sizes are in bytes.

    Attributes:
        name: such as ``rpool/data/vm-100-disk-0``.
        volume: True for a block device, False for a file system.
        used: the space that the dataset uses, including snapshots, children and reservations.
        available: the space that is available to the dataset and its children.
        referenced: the amount of data that the dataset currently refers to.
        written: the amount of data written since the last snapshot.
        volsize: the size of the block device; None for a file system.
        locked: the dataset is encrypted, and its key is not loaded.
        reservation: its ``refreservation``; 0 for a thin volume.
    """

    name: str
    volume: bool
    used: int
    available: int
    referenced: int
    written: int
    volsize: int | None
    encrypted: bool = False
    locked: bool = False
    reservation: int = 0


@dataclass(frozen=True, slots=True)
class VolumeSnapshot:
    """One snapshot of a guest volume.

    Attributes:
        guid: identical on every pool that received the snapshot; equal GUIDs mean equal content.
        created: seconds since the epoch, by the clock of the node that created the snapshot.
        txg: the transaction group, which orders the snapshots of one pool; higher is later.
    """

    dataset: str
    name: str
    guid: int
    created: int
    txg: int


@dataclass(frozen=True, slots=True)
class ZfsFacts:
    """A node's ZFS pools. On a node without ZFS, the observations have problems of kind ``ABSENT``.

    *snapshots* has the snapshots of guest volumes in the order of creation. *version* is that of
    ``libpve-storage-perl``, which sends and receives volumes. *pool_states* has the state of each imported pool, or
    is None if that was not read. It only explains why a pool is not among the *datasets*.
    """

    datasets: Seen[tuple[Dataset, ...]]
    snapshots: Seen[tuple[VolumeSnapshot, ...]]
    version: Seen[str]
    pool_states: Mapping[str, str] | None = None


_SECONDS = 8
ABSENT = ("ZFS modules", "/dev/zfs")
"""Parts of the error that ``zfs`` prints on a node without ZFS."""
_DATASETS = (
    *("name", "type", "used", "available", "referenced", "written", "volsize"),
    *("encryption", "keystatus", "refreservation"),
)
_SNAPSHOTS = ("name", "guid", "creation", "createtxg")
_LIST_DATASETS = f"zfs list -Hp -t filesystem,volume -o {','.join(_DATASETS)}"
_LIST_SNAPSHOTS = f"zfs list -Hp -t snapshot -s createtxg -o {','.join(_SNAPSHOTS)}"

# Other tools keep tens of thousands of snapshots of other datasets. The list must be complete before it is filtered, so
# that a truncated list is not mistaken for a replica without snapshots.
_GUEST_SNAPSHOTS = f"""\
list=$({exec_unless_stuck("zfs-snapshots", _SECONDS, _LIST_SNAPSHOTS)}) || exit
printf '%s\\n' "$list" | grep -E '/(vm|base|subvol|basevol)-[0-9]+-[^/@]*@' || [ $? = 1 ]
"""

# Computing the unique size of each snapshot is much slower than listing them, so only listings for operators do it.
_SIZES = f"""\
list=$({exec_unless_stuck("snapshot-sizes", _SECONDS, "zfs list -Hp -t snapshot,volume -o name,used")}) || exit
printf '%s\\n' "$list" | grep -E '/((vm|base|subvol|basevol)-[0-9]+-[^/@]*@|vm-[0-9]+-state-[^/@]*	)' || [ $? = 1 ]
"""

SIZE_SOURCES = (Source("snapshot-sizes", _SIZES, _SECONDS),)
SOURCES = (
    Source("zfs-datasets", exec_unless_stuck("zfs-datasets", _SECONDS, _LIST_DATASETS), _SECONDS),
    Source("zfs-snapshots", _GUEST_SNAPSHOTS, _SECONDS),
    Source("storage-version", "dpkg-query -W -f '${Version}' libpve-storage-perl", 3, quick=True),
    STATES_SOURCE,
)


def parse_zfs(answers: Answers) -> ZfsFacts:
    """Return the datasets and guest snapshots in a node's pools."""
    return ZfsFacts(
        datasets=answers.read("zfs-datasets", "zfs list", _datasets, absent=ABSENT),
        snapshots=answers.read("zfs-snapshots", "zfs list -t snapshot", _snapshots, absent=ABSENT),
        version=answers.read("storage-version", "dpkg-query", _version),
        pool_states=imported_pools(answers).or_none,
    )


def parse_snapshot_sizes(answers: Answers) -> Seen[Mapping[str, int]]:
    """Return the bytes that deleting each guest snapshot would free, and the size of each saved VM state."""

    def parse(text: str) -> Mapping[str, int]:
        return {entry.name: entry.int("used") or 0 for entry in zfs_list.read(text, ("name", "used"))}

    return answers.read("snapshot-sizes", "zfs list", parse, absent=ABSENT)


def _datasets(text: str) -> tuple[Dataset, ...]:
    return tuple(_dataset(entry) for entry in zfs_list.read(text, _DATASETS))


def _dataset(entry: ZfsEntry) -> Dataset:
    return Dataset(
        name=entry.name,
        volume=entry.get("type") == "volume",
        used=entry.int("used") or 0,
        available=entry.int("available") or 0,
        referenced=entry.int("referenced") or 0,
        written=entry.int("written") or 0,
        volsize=entry.int("volsize"),
        encrypted=(entry.get("encryption") or "off") != "off",
        locked=entry.get("keystatus") == "unavailable",
        reservation=entry.int("refreservation") or 0,
    )


def _version(text: str) -> str:
    if not text[:1].isdecimal():
        raise ParseError("dpkg-query", "expected a version number", excerpt=text[:80])
    return text.strip()


def _snapshots(text: str) -> tuple[VolumeSnapshot, ...]:
    found = []
    for entry in zfs_list.read(text, _SNAPSHOTS):
        numbers = [value for _, value in entry.properties]
        if "-" in numbers:
            raise ParseError("zfs_list", "a snapshot is missing numeric properties", excerpt=entry.name)
        found.append(VolumeSnapshot(entry.dataset, entry.snapshot or "", *map(int, numbers)))
    return tuple(found)


ZFS = ParsedSection("zfs", SOURCES, parse_zfs)
"""The datasets of the node's pools, and the snapshots of guest volumes."""
SNAPSHOT_SIZES = ParsedSection("snapshot-sizes", SIZE_SOURCES, parse_snapshot_sizes)
"""Bytes used by each ZFS snapshot of a guest volume and by each saved VM state, by full name."""
