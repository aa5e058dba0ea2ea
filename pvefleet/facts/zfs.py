"""ZFS: the datasets of a node's pools, and the snapshots of guests' volumes: what a copy really holds, and from when.

Needs neither quorum nor /etc/pve. A pool that hangs costs its limit and is a problem of this section alone.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from parsers import zfs_list
from parsers.errors import ParseError
from parsers.zfs_list import ZfsEntry
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source


@dataclass(frozen=True, slots=True)
class Dataset:
    """One file system or volume. Sizes are in bytes.

    Attributes:
        name: such as ``rpool/data/vm-100-disk-0``.
        volume: is it a block device? Else a file system.
        used: what it takes from the pool, with its snapshots, what is below it, and what is reserved for it.
        available: what is left for it and what is below it.
        referenced: what it leads to now.
        written: what was written to it since its last snapshot.
        volsize: how large the block device is; None for a file system.
    """

    name: str
    volume: bool
    used: int
    available: int
    referenced: int
    written: int
    volsize: int | None
    encrypted: bool = False


@dataclass(frozen=True, slots=True)
class VolumeSnapshot:
    """One snapshot of a guest's volume.

    Attributes:
        guid: the same on every pool that has received it: two snapshots of one guid have the same content.
        created: seconds since the epoch, by the clock of the node that made it.
        txg: the pool's own order of its snapshots: the higher, the later.
    """

    dataset: str
    name: str
    guid: int
    created: int
    txg: int


@dataclass(frozen=True, slots=True)
class ZfsFacts:
    """A node's pools; without ZFS the problems are of the kind ABSENT.

    The snapshots are those of guests' volumes, in the order in which they were taken. The version is that of
    ``libpve-storage-perl``, which sends and takes volumes.
    """

    datasets: Seen[tuple[Dataset, ...]]
    snapshots: Seen[tuple[VolumeSnapshot, ...]]
    version: Seen[str]


_SECONDS = 8
ABSENT = ("ZFS modules", "/dev/zfs")
"""What ``zfs`` says where the machine has no ZFS."""
_DATASETS = ("name", "type", "used", "available", "referenced", "written", "volsize", "encryption")
_SNAPSHOTS = ("name", "guid", "creation", "createtxg")

# Other tools keep tens of thousands of snapshots of everything else. What was listed is known to be whole before any of
# it is picked: a list that broke off must not pass for a copy without snapshots.
_OF_GUESTS = f"""\
list=$(zfs list -Hp -t snapshot -s createtxg -o {",".join(_SNAPSHOTS)}) || exit
printf '%s\\n' "$list" | grep -E '/(vm|base|subvol|basevol)-[0-9]+-[^/@]*@' || [ $? = 1 ]
"""

# Adding up what each snapshot alone keeps takes a pool much longer than listing them, so only lists for people ask.
_SIZES = """\
list=$(zfs list -Hp -t snapshot,volume -o name,used) || exit
printf '%s\\n' "$list" | grep -E '/((vm|base|subvol|basevol)-[0-9]+-[^/@]*@|vm-[0-9]+-state-[^/@]*	)' || [ $? = 1 ]
"""

SIZE_SOURCES = (Source("snapshot-sizes", _SIZES, _SECONDS),)
SOURCES = (
    Source("zfs-datasets", f"zfs list -Hp -t filesystem,volume -o {','.join(_DATASETS)}", _SECONDS),
    Source("zfs-snapshots", _OF_GUESTS, _SECONDS),
    Source("storage-version", "dpkg-query -W -f '${Version}' libpve-storage-perl", 3, quick=True),
)


def zfs(answers: Answers) -> ZfsFacts:
    """Return what a node's pools hold."""
    return ZfsFacts(
        datasets=answers.read("zfs-datasets", "zfs list", _datasets, absent=ABSENT),
        snapshots=answers.read("zfs-snapshots", "zfs list -t snapshot", _snapshots, absent=ABSENT),
        version=answers.read("storage-version", "dpkg-query", _version),
    )


def sizes(answers: Answers) -> Seen[Mapping[str, int]]:
    """Return what deleting each snapshot of a guest's volume would free, and what each saved memory takes, in bytes."""

    def parse(text: str) -> Mapping[str, int]:
        return {entry.name: entry.int("used") or 0 for entry in zfs_list.read(text, ("name", "used"))}

    return answers.read("snapshot-sizes", "zfs list", parse, absent=ABSENT)


def _datasets(text: str) -> tuple[Dataset, ...]:
    # An older recording has no column for the encryption.
    whole = text.partition("\n")[0].count("\t") == len(_DATASETS) - 1
    return tuple(_dataset(entry) for entry in zfs_list.read(text, _DATASETS if whole else _DATASETS[:-1]))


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


ZFS = ParsedSection("zfs", SOURCES, zfs)
"""The datasets of the node's pools, and the snapshots of guest volumes."""
SNAPSHOT_SIZES = ParsedSection("snapshot-sizes", SIZE_SOURCES, sizes)
"""Bytes used by each ZFS snapshot of a guest volume and by each saved VM state, by full name."""
