"""Locate, create, remove and snapshot the volumes of a node's storages.

The volumes of a `zfspool` storage are datasets in the node's pool. The volumes of any other type are managed by a
:class:`Backend`: by default that of :mod:`copies`, which keeps plain files, or one that runs the real programs.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

from .cfs import CommandError
from .layout import ETC_PVE, STORAGE_VM_IMAGE
from .zfs_plugin import ZfsPlugin

FILE_BASED = ("dir", "nfs", "cifs", "cephfs", "btrfs")
SHARED = ("nfs", "cifs", "cephfs", "rbd", "iscsi", "pbs")
POOL_BASED = ("lvmthin", "rbd")
"""The storage types without a path whose volumes have content."""
BACKENDS = Path("/etc/pvelab/backends")
"""A file in this directory is named after a storage type, and contains the name of the module with its ``BACKEND``."""
REPLICATION = "__replicate_"
CONTENT_BYTES = 1 << 20
_DIRECTORY_BYTES = (98497780 << 10, 5046152 << 10)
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
    def has_content(self) -> bool:
        """Whether the storage's volumes have content. The volumes of other storages are only names."""
        return self.is_zfs or self.type in FILE_BASED or self.type in POOL_BASED or (BACKENDS / self.type).exists()

    @property
    def backend(self) -> Backend:
        """The backend that manages the volumes. This is not valid on a ZFS storage."""
        choice = BACKENDS / self.type
        module = choice.read_text().strip() if choice.exists() else "copies"
        backend: Backend = __import__(f"{__package__}.{module}", fromlist=["BACKEND"]).BACKEND
        return backend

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
        return self.storage.backend.path(self)

    @property
    def is_chain(self) -> bool:
        """Whether the volume's snapshots form a qcow2 backing chain (`snapshot-as-volume-chain`)."""
        return self.name.endswith(".qcow2") and self.storage.options.get("snapshot-as-volume-chain") == "1"

    @property
    def has_copies(self) -> bool:
        """Whether the volume's snapshots are independent copies that the storage lists by name."""
        return self.storage.type in (*POOL_BASED, "btrfs") and not self.name.endswith(".qcow2")

    @property
    def can_snapshot(self) -> bool:
        """Whether the volume's storage and format support snapshots."""
        in_file = self.storage.type in FILE_BASED and self.name.endswith(".qcow2")
        return self.storage.is_zfs or self.has_copies or in_file


class Backend:
    """The volume operations of a storage type. A failed operation raises :class:`CommandError`.

    The default methods suit volumes that are files or block devices at :meth:`path`.
    """

    def prepare(self, storage: Storage) -> None:
        """Create what a new storage needs, before it is added to storage.cfg."""

    def path(self, volume: Volume) -> Path:
        """Return the path of a volume's file, device or directory."""
        root = Path(volume.storage.options.get("path", f"/mnt/pve/{volume.storage.name}"))
        kind, _, rest = volume.name.partition("/")
        directories = {"iso": "template/iso", "vztmpl": "template/cache", "backup": "dump", "snippets": "snippets"}
        return root / directories[kind] / rest if kind in directories else root / "images" / volume.name

    def exists(self, volume: Volume) -> bool:
        """Return whether a volume exists."""
        return volume.path.exists()

    def volumes(self, storage: Storage) -> dict[str, int]:
        """Return the names of a storage's guest volumes, without snapshots, with their sizes in bytes."""
        raise NotImplementedError

    def sizes(self, _storage: Storage) -> tuple[int, int]:
        """Return the total and used bytes of a storage."""
        return _DIRECTORY_BYTES

    def allocate(self, volume: Volume, size: int) -> None:
        """Create an empty volume of *size* bytes."""
        raise NotImplementedError

    def activate(self, volume: Volume) -> None:
        """Prepare an existing volume for the start of its guest."""

    def free(self, volume: Volume) -> None:
        """Remove a volume and its snapshots."""
        raise NotImplementedError

    def take_snapshot(self, volume: Volume, snapshot: str) -> None:
        """Snapshot a volume."""
        raise NotImplementedError

    def drop_snapshot(self, volume: Volume, snapshot: str) -> None:
        """Delete a snapshot."""
        raise NotImplementedError

    def newer_snapshots(self, _volume: Volume, _snapshot: str) -> list[str]:
        """Return the newer snapshots that block a rollback."""
        return []

    def roll_back(self, volume: Volume, snapshot: str) -> None:
        """Roll a volume back to a snapshot."""
        raise NotImplementedError

    def read(self, volume: Volume) -> bytes:
        """Return the content of a disk image for a backup: its first MiB, without trailing zeros."""
        with volume.path.open("rb") as disk:
            return disk.read(CONTENT_BYTES).rstrip(b"\0")

    def write(self, volume: Volume, content: bytes) -> None:
        """Write *content* to the start of a newly allocated disk image."""
        with volume.path.open("r+b") as disk:
            disk.write(content)

    def files(self, volume: Volume) -> list[Path]:
        """Return the paths that the migration of a local volume copies."""
        return [volume.path]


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
    return not volume.storage.has_content or volume.storage.backend.exists(volume)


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
    elif volume.storage.has_content:
        volume.storage.backend.allocate(volume, size)


def free(volume: Volume, zfs: ZfsPlugin) -> None:
    """Remove a volume and its snapshots."""
    if volume.storage.is_zfs:
        zfs.destroy(volume.dataset)
    elif volume.storage.has_content:
        volume.storage.backend.free(volume)


def read_content(volume: Volume) -> bytes:
    """Return the content of a disk image. A real zvol has gigabytes of zeros, so only its start is read."""
    if not volume.storage.is_zfs:
        return volume.storage.backend.read(volume)
    return Backend().read(volume) if STORAGE_VM_IMAGE.exists() else volume.path.read_bytes()


def write_content(volume: Volume, content: bytes) -> None:
    """Write *content* to a newly allocated disk image."""
    if volume.storage.is_zfs:
        volume.path.write_bytes(content)
    else:
        volume.storage.backend.write(volume, content)


def take_snapshot(volume: Volume, snapshot: str, zfs: ZfsPlugin) -> None:
    """Snapshot a volume."""
    if volume.storage.is_zfs:
        zfs.take_snapshot(volume.dataset, snapshot, subvol=volume.is_file_system)
    else:
        volume.storage.backend.take_snapshot(volume, snapshot)


def drop_snapshot(volume: Volume, snapshot: str, zfs: ZfsPlugin) -> None:
    """Delete a snapshot of a volume. A missing snapshot is an error, except on a qcow2 volume."""
    if volume.storage.is_zfs:
        zfs.request("destroy", f"{volume.dataset}@{snapshot}")
    else:
        volume.storage.backend.drop_snapshot(volume, snapshot)


def newer_snapshots(volume: Volume, snapshot: str, zfs: ZfsPlugin) -> list[str]:
    """Return the newer snapshots that block a rollback. Only ZFS and volume chains have this restriction.

    Raises:
        CommandError: the snapshot does not exist. This is checked only on ZFS and for qcow2 files.
    """
    if not volume.storage.is_zfs:
        return volume.storage.backend.newer_snapshots(volume, snapshot)
    names = list(zfs.snapshots(volume.dataset))
    if snapshot not in names:
        raise missing_snapshot(volume, snapshot)
    return names[names.index(snapshot) + 1 :]


def missing_snapshot(volume: Volume, snapshot: str) -> CommandError:
    """Return the error for a rollback to a snapshot that does not exist."""
    return CommandError(f"can't rollback, snapshot '{snapshot}' does not exist on '{volume.id}'")


def rollback(volume: Volume, snapshot: str, zfs: ZfsPlugin) -> None:
    """Roll a volume back to a snapshot."""
    if volume.storage.is_zfs:
        zfs.roll_back(volume.dataset, snapshot, subvol=volume.is_file_system)
    else:
        volume.storage.backend.roll_back(volume, snapshot)


def replication_snapshots(volume: Volume, zfs: ZfsPlugin) -> list[str]:
    """Return the names of a volume's replication snapshots."""
    return [name for name in zfs.snapshots(volume.dataset) if name.startswith(REPLICATION)]
