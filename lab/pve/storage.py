"""The storages of a node: where a volume is, whether it is there, and making, removing and snapshotting it.

Volumes of `zfspool` storages are datasets of the node's pool; those of storages of files are files below their path,
whose internal snapshots (qcow2) are copies beside them, hidden, and in sight where the storage makes chains of volumes.
Those of LVM-thin, Ceph RBD and btrfs are files as well. Others have names and no content.
"""

from __future__ import annotations

import re
import shutil
from dataclasses import dataclass
from pathlib import Path

from . import copies
from .cfs import CommandError
from .layout import ETC_PVE
from .zfs_plugin import ZfsPlugin

OF_FILES = ("dir", "nfs", "cifs", "cephfs", "btrfs")
SHARED = ("nfs", "cifs", "cephfs", "rbd", "iscsi", "pbs")
REPLICATION = "__replicate_"
_SECTION = re.compile(r"^(\w+):\s*(\S+)\s*$")
_OWNER = re.compile(r"(?:vm|base|subvol|basevol)-(\d+)-")


@dataclass(frozen=True, slots=True)
class Storage:
    """One section of storage.cfg."""

    name: str
    type: str
    options: dict[str, str]

    @property
    def is_zfs(self) -> bool:
        """Whether its volumes are datasets."""
        return self.type == "zfspool"

    @property
    def has_files(self) -> bool:
        """Whether its volumes are files of the node."""
        return self.type in OF_FILES or self.type in copies.PLACES

    @property
    def is_shared(self) -> bool:
        """Whether every node sees the same volumes."""
        return self.type in SHARED or self.options.get("shared") == "1"

    def is_on(self, node: str) -> bool:
        """Whether it is used on a node."""
        nodes = self.options.get("nodes", "")
        return "disable" not in self.options and (not nodes or node in nodes.split(","))


def read(file: Path = ETC_PVE / "storage.cfg") -> dict[str, Storage]:
    """Every storage by its name."""
    return parse(file.read_text())


def parse(text: str) -> dict[str, Storage]:
    """Every storage in the text of storage.cfg, by its name."""
    found: dict[str, Storage] = {}
    options: dict[str, str] = {}
    for line in text.splitlines():
        head = _SECTION.match(line)
        if head:
            options = {}
            found[head[2]] = Storage(head[2], head[1], options)
        elif line.strip():
            key, _, value = line.strip().partition(" ")
            options[key] = value.strip() or "1"
    return found


def change(name: str, options: dict[str, str], file: Path = ETC_PVE / "storage.cfg") -> None:
    """Set options of a storage; a flag that is 0 goes.

    Raises:
        CommandError: there is no such storage.
    """
    if name not in read(file):
        raise CommandError(f"update storage failed: storage '{name}' does not exist")
    lines: list[str] = []
    section = ""
    wanted = [f"\t{key}" if value == "1" else f"\t{key} {value}" for key, value in options.items() if value != "0"]
    for line in file.read_text().splitlines():
        head = _SECTION.match(line)
        section = head[2] if head else section
        if section != name or line.split()[:1] not in [[key] for key in options]:
            lines.append(line)
        if head and section == name:
            lines += wanted
    file.write_text("".join(f"{line}\n" for line in lines))


@dataclass(frozen=True, slots=True)
class Volume:
    """A volume by its id, `local-zfs:vm-100-disk-0`."""

    storage: Storage
    name: str

    @property
    def id(self) -> str:
        """Its full id."""
        return f"{self.storage.name}:{self.name}"

    @property
    def is_file_system(self) -> bool:
        """Whether it holds a tree of files."""
        return self.name.rpartition("/")[2].startswith(("subvol-", "basevol-"))

    @property
    def owner(self) -> int:
        """The guest it belongs to, 0 for none."""
        match = _OWNER.match(self.name.rpartition("/")[2])
        return int(match[1]) if match else 0

    @property
    def dataset(self) -> str:
        """Its dataset, on a ZFS storage."""
        return f"{self.storage.options['pool']}/{self.name}"

    @property
    def path(self) -> Path:
        """Where it is opened."""
        if self.storage.is_zfs:
            return Path("/", self.dataset) if self.is_file_system else Path("/dev/zvol", self.dataset)
        if self.storage.type in copies.PLACES:
            return copies.folder(self.storage.type, self.storage.options) / self.name
        top = Path(self.storage.options.get("path", f"/mnt/pve/{self.storage.name}"))
        kind, _, rest = self.name.partition("/")
        folders = {"iso": "template/iso", "vztmpl": "template/cache", "backup": "dump", "snippets": "snippets"}
        return top / folders[kind] / rest if kind in folders else top / "images" / self.name

    @property
    def is_chain(self) -> bool:
        """Whether each of its snapshots is a volume, on which the next one stands."""
        return self.name.endswith(".qcow2") and self.storage.options.get("snapshot-as-volume-chain") == "1"

    @property
    def has_copies(self) -> bool:
        """Whether each of its snapshots stands by itself, and has a name that the storage lists."""
        return self.storage.type in copies.TYPES and not self.name.endswith(".qcow2")

    @property
    def can_snapshot(self) -> bool:
        """Whether its storage and format have snapshots."""
        in_file = self.storage.type in OF_FILES and self.name.endswith(".qcow2")
        return self.storage.is_zfs or self.has_copies or in_file


def volume(volid: str, storages: dict[str, Storage] | None = None) -> Volume:
    """A volume by its id.

    Raises:
        CommandError: it is no id, or there is no such storage.
    """
    name, separator, rest = volid.partition(":")
    if not separator or not rest:
        raise CommandError(f"unable to parse volume ID '{volid}'\n")
    known = read() if storages is None else storages
    if name not in known:
        raise CommandError(f"storage '{name}' does not exist")
    return Volume(known[name], rest)


def exists(one: Volume, zfs: ZfsPlugin) -> bool:
    """Whether a volume is there."""
    if one.storage.is_zfs:
        return zfs.exists(one.dataset)
    return not one.storage.has_files or one.path.exists()


def allocate(one: Volume, size: int, zfs: ZfsPlugin) -> None:
    """Make an empty volume.

    Args:
        one: the volume; it is not there yet.
        size: in bytes.
        zfs: the node's pool.
    """
    if one.storage.is_zfs and one.is_file_system:
        zfs.create_subvol(one.dataset, size)
    elif one.storage.is_zfs:
        zfs.create_zvol(one.dataset, size, sparse=one.storage.options.get("sparse") == "1")
    elif one.storage.has_files:
        one.path.parent.mkdir(parents=True, exist_ok=True)
        one.path.mkdir(exist_ok=True) if one.name.endswith(".subvol") else one.path.touch()


def free(one: Volume, zfs: ZfsPlugin) -> None:
    """Remove a volume with its snapshots; one that is not there is no error on a storage of files."""
    if one.storage.is_zfs:
        zfs.destroy(one.dataset)
    elif one.storage.has_files:
        for path in files(one):
            shutil.rmtree(path) if path.is_dir() else path.unlink(missing_ok=True)


def _kept(one: Volume, snapshot: str) -> Path:
    if one.has_copies:
        return one.path.with_name(copies.name(one.storage.type, one.path.name, snapshot))
    name = f"snap-{snapshot}-{one.path.name}" if one.is_chain else f".{one.path.name}@{snapshot}"
    return one.path.with_name(name)


def _all_kept(one: Volume) -> list[Path]:
    """What is kept of a volume's snapshots, the oldest first."""
    return sorted(one.path.parent.glob(_kept(one, "*").name), key=lambda path: path.stat().st_mtime_ns)


def files(one: Volume) -> list[Path]:
    """The files of a volume that is in none of ZFS's, with those of its snapshots."""
    return [one.path, *_all_kept(one)]


def take_snapshot(one: Volume, snapshot: str, zfs: ZfsPlugin) -> None:
    """Snapshot a volume."""
    if one.storage.is_zfs:
        zfs.take_snapshot(one.dataset, snapshot, subvol=one.is_file_system)
    else:
        copies.copy(one.path, _kept(one, snapshot))


def drop_snapshot(one: Volume, snapshot: str, zfs: ZfsPlugin) -> None:
    """Delete a snapshot of a volume; one that is not there is an error, but for those that files keep inside."""
    if one.storage.is_zfs:
        zfs.request("destroy", f"{one.dataset}@{snapshot}")
    elif one.has_copies:
        copies.drop(one.storage.type, one.path, _kept(one, snapshot))
    else:
        _kept(one, snapshot).unlink(missing_ok=True)


def newer_snapshots(one: Volume, snapshot: str, zfs: ZfsPlugin) -> list[str]:
    """What stands in the way of a rollback: on ZFS, and in a chain of volumes, the snapshots taken later.

    Raises:
        CommandError: the volume does not have that snapshot. Where each stands by itself nobody looks.
    """
    if one.has_copies:
        return []
    missing = CommandError(f"can't rollback, snapshot '{snapshot}' does not exist on '{one.id}'")
    if not one.storage.is_zfs:
        kept, mine = _all_kept(one), _kept(one, snapshot)
        if mine not in kept:
            raise missing
        return [path.name for path in kept[kept.index(mine) + 1 :]] if one.is_chain else []
    names = list(zfs.snapshots(one.dataset))
    if snapshot not in names:
        raise missing
    return names[names.index(snapshot) + 1 :]


def rollback(one: Volume, snapshot: str, zfs: ZfsPlugin) -> None:
    """Have a volume hold what it held at a snapshot."""
    if one.storage.is_zfs:
        zfs.roll_back(one.dataset, snapshot, subvol=one.is_file_system)
    elif one.has_copies:
        copies.go_back(one.storage.type, one.path, _kept(one, snapshot))
    else:
        shutil.copyfile(_kept(one, snapshot), one.path)


def replication_snapshots(one: Volume, zfs: ZfsPlugin) -> list[str]:
    """The snapshots that replication made of a volume."""
    return [name for name in zfs.snapshots(one.dataset) if name.startswith(REPLICATION)]
