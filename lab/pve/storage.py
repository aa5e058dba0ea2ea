"""Locate, create, remove and snapshot the volumes of a node's storages.

The volumes of a `zfspool` storage are datasets in the node's pool. The volumes of a file-based storage are files under
its path. Their qcow2 snapshots are copies in the same directory, which are hidden unless the storage uses
`snapshot-as-volume-chain`. LVM-thin, Ceph RBD and btrfs volumes are also files. The volumes of other storage types have
a name but no content.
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

FILE_BASED = ("dir", "nfs", "cifs", "cephfs", "btrfs")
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
        """Whether the storage's volumes are ZFS datasets."""
        return self.type == "zfspool"

    @property
    def has_files(self) -> bool:
        """Whether the lab keeps the storage's volumes as files."""
        return self.type in FILE_BASED or self.type in copies.POOL_OPTIONS

    @property
    def is_shared(self) -> bool:
        """Whether every node sees the same volumes."""
        return self.type in SHARED or self.options.get("shared") == "1"

    def is_on(self, node: str) -> bool:
        """Return whether the storage is enabled on a node."""
        nodes = self.options.get("nodes", "")
        return "disable" not in self.options and (not nodes or node in nodes.split(","))


def read(file: Path = ETC_PVE / "storage.cfg") -> dict[str, Storage]:
    """Read storage.cfg and return the storages by name."""
    return parse(file.read_text())


def parse(text: str) -> dict[str, Storage]:
    """Parse the text of storage.cfg and return the storages by name."""
    storages: dict[str, Storage] = {}
    options: dict[str, str] = {}
    for line in text.splitlines():
        head = _SECTION.match(line)
        if head:
            options = {}
            storages[head[2]] = Storage(head[2], head[1], options)
        elif line.strip():
            key, _, value = line.strip().partition(" ")
            options[key] = value.strip() or "1"
    return storages


def change(name: str, options: dict[str, str], file: Path = ETC_PVE / "storage.cfg") -> None:
    """Set options of a storage. The value 0 removes an option.

    Raises:
        CommandError: the storage does not exist.
    """
    if name not in read(file):
        raise CommandError(f"update storage failed: storage '{name}' does not exist")
    lines: list[str] = []
    section = ""
    new_lines = [f"\t{key}" if value == "1" else f"\t{key} {value}" for key, value in options.items() if value != "0"]
    for line in file.read_text().splitlines():
        head = _SECTION.match(line)
        section = head[2] if head else section
        if section != name or line.split()[:1] not in [[key] for key in options]:
            lines.append(line)
        if head and section == name:
            lines += new_lines
    file.write_text("".join(f"{line}\n" for line in lines))


@dataclass(frozen=True, slots=True)
class Volume:
    """A volume on a storage, such as `local-zfs:vm-100-disk-0`."""

    storage: Storage
    name: str

    @property
    def id(self) -> str:
        """The volume ID, including the storage name."""
        return f"{self.storage.name}:{self.name}"

    @property
    def is_file_system(self) -> bool:
        """Whether the volume is a container subvolume rather than a disk image."""
        return self.name.rpartition("/")[2].startswith(("subvol-", "basevol-"))

    @property
    def owner(self) -> int:
        """The VMID in the volume's name, or 0 if the name has none."""
        match = _OWNER.match(self.name.rpartition("/")[2])
        return int(match[1]) if match else 0

    @property
    def dataset(self) -> str:
        """The name of the volume's dataset. This is valid only on a ZFS storage."""
        return f"{self.storage.options['pool']}/{self.name}"

    @property
    def path(self) -> Path:
        """The path of the volume's file, device or mount point."""
        if self.storage.is_zfs:
            return Path("/", self.dataset) if self.is_file_system else Path("/dev/zvol", self.dataset)
        if self.storage.type in copies.POOL_OPTIONS:
            return copies.volume_directory(self.storage.type, self.storage.options) / self.name
        root = Path(self.storage.options.get("path", f"/mnt/pve/{self.storage.name}"))
        kind, _, rest = self.name.partition("/")
        directories = {"iso": "template/iso", "vztmpl": "template/cache", "backup": "dump", "snippets": "snippets"}
        return root / directories[kind] / rest if kind in directories else root / "images" / self.name

    @property
    def is_chain(self) -> bool:
        """Whether the volume's snapshots form a qcow2 backing chain (`snapshot-as-volume-chain`)."""
        return self.name.endswith(".qcow2") and self.storage.options.get("snapshot-as-volume-chain") == "1"

    @property
    def has_copies(self) -> bool:
        """Whether the volume's snapshots are independent copies that the storage lists by name."""
        return self.storage.type in copies.TYPES and not self.name.endswith(".qcow2")

    @property
    def can_snapshot(self) -> bool:
        """Whether the volume's storage and format support snapshots."""
        in_file = self.storage.type in FILE_BASED and self.name.endswith(".qcow2")
        return self.storage.is_zfs or self.has_copies or in_file


def volume(volid: str, storages: dict[str, Storage] | None = None) -> Volume:
    """Return the volume with an ID.

    Raises:
        CommandError: the ID is malformed, or its storage does not exist.
    """
    name, separator, rest = volid.partition(":")
    if not separator or not rest:
        raise CommandError(f"unable to parse volume ID '{volid}'\n")
    configured = read() if storages is None else storages
    if name not in configured:
        raise CommandError(f"storage '{name}' does not exist")
    return Volume(configured[name], rest)


def exists(volume: Volume, zfs: ZfsPlugin) -> bool:
    """Return whether a volume exists. On a storage type without emulated content, every volume exists."""
    if volume.storage.is_zfs:
        return zfs.exists(volume.dataset)
    return not volume.storage.has_files or volume.path.exists()


def allocate(volume: Volume, size: int, zfs: ZfsPlugin) -> None:
    """Create an empty volume.

    Args:
        volume: the volume, which must not exist yet.
        size: the size in bytes.
        zfs: the node's ZFS plugin.
    """
    if volume.storage.is_zfs and volume.is_file_system:
        zfs.create_subvol(volume.dataset, size)
    elif volume.storage.is_zfs:
        zfs.create_zvol(volume.dataset, size, sparse=volume.storage.options.get("sparse") == "1")
    elif volume.storage.has_files:
        volume.path.parent.mkdir(parents=True, exist_ok=True)
        volume.path.mkdir(exist_ok=True) if volume.name.endswith(".subvol") else volume.path.touch()


def free(volume: Volume, zfs: ZfsPlugin) -> None:
    """Remove a volume and its snapshots. A missing volume is not an error."""
    if volume.storage.is_zfs:
        zfs.destroy(volume.dataset)
    elif volume.storage.has_files:
        for path in files(volume):
            shutil.rmtree(path) if path.is_dir() else path.unlink(missing_ok=True)


def _snapshot_path(volume: Volume, snapshot: str) -> Path:
    if volume.has_copies:
        return volume.path.with_name(copies.name(volume.storage.type, volume.path.name, snapshot))
    name = f"snap-{snapshot}-{volume.path.name}" if volume.is_chain else f".{volume.path.name}@{snapshot}"
    return volume.path.with_name(name)


def _snapshot_paths(volume: Volume) -> list[Path]:
    """Return the paths of a volume's snapshot copies, oldest first."""
    return sorted(volume.path.parent.glob(_snapshot_path(volume, "*").name), key=lambda path: path.stat().st_mtime_ns)


def files(volume: Volume) -> list[Path]:
    """Return the paths of a non-ZFS volume and its snapshots."""
    return [volume.path, *_snapshot_paths(volume)]


def take_snapshot(volume: Volume, snapshot: str, zfs: ZfsPlugin) -> None:
    """Snapshot a volume."""
    if volume.storage.is_zfs:
        zfs.take_snapshot(volume.dataset, snapshot, subvol=volume.is_file_system)
    else:
        copies.copy(volume.path, _snapshot_path(volume, snapshot))


def drop_snapshot(volume: Volume, snapshot: str, zfs: ZfsPlugin) -> None:
    """Delete a snapshot of a volume. A missing snapshot is an error, except on a qcow2 volume."""
    if volume.storage.is_zfs:
        zfs.request("destroy", f"{volume.dataset}@{snapshot}")
    elif volume.has_copies:
        copies.drop(volume.storage.type, volume.path, _snapshot_path(volume, snapshot))
    else:
        _snapshot_path(volume, snapshot).unlink(missing_ok=True)


def newer_snapshots(volume: Volume, snapshot: str, zfs: ZfsPlugin) -> list[str]:
    """Return the newer snapshots that block a rollback. Only ZFS and volume chains have this restriction.

    Raises:
        CommandError: the snapshot does not exist. This is not checked for snapshots that are independent copies.
    """
    if volume.has_copies:
        return []
    missing = CommandError(f"can't rollback, snapshot '{snapshot}' does not exist on '{volume.id}'")
    if not volume.storage.is_zfs:
        paths, target = _snapshot_paths(volume), _snapshot_path(volume, snapshot)
        if target not in paths:
            raise missing
        return [path.name for path in paths[paths.index(target) + 1 :]] if volume.is_chain else []
    names = list(zfs.snapshots(volume.dataset))
    if snapshot not in names:
        raise missing
    return names[names.index(snapshot) + 1 :]


def rollback(volume: Volume, snapshot: str, zfs: ZfsPlugin) -> None:
    """Roll a volume back to a snapshot."""
    if volume.storage.is_zfs:
        zfs.roll_back(volume.dataset, snapshot, subvol=volume.is_file_system)
    elif volume.has_copies:
        copies.roll_back(volume.storage.type, volume.path, _snapshot_path(volume, snapshot))
    else:
        shutil.copyfile(_snapshot_path(volume, snapshot), volume.path)


def replication_snapshots(volume: Volume, zfs: ZfsPlugin) -> list[str]:
    """Return the names of a volume's replication snapshots."""
    return [name for name in zfs.snapshots(volume.dataset) if name.startswith(REPLICATION)]
