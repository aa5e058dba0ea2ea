"""The default storage backend. A volume is a plain file or directory, and a snapshot is a copy next to its volume.

The copy has the name that the real storage gives the snapshot. The internal snapshots of a qcow2 file are hidden files.
A thin pool is a directory in that of its volume group, and an RBD namespace is a directory in that of its pool.
"""

from __future__ import annotations

import shutil
from pathlib import Path

from .cfs import CommandError
from .storage import FILE_BASED, POOL_BASED, Backend, Storage, Volume, missing_snapshot

_ROOT = Path("/var/lib/pvelab/volumes")
_RAW_FILE = "disk.raw"
"""A raw image on Btrfs is this file, in a subvolume whose name lacks the suffix."""
_NAMES = {"lvmthin": "snap_{}_{}", "rbd": "{}@{}", "btrfs": "{}@{}"}
_ERRORS = {
    "lvmthin": ("lvremove snapshot '{1}' error", "lvm rollback '{1}' error"),
    "rbd": ("rbd snapshot '{0}' error", "rbd snapshot {0} error"),
    "btrfs": ("deleting the subvolume {1} failed", "there is no subvolume {1}"),
}
"""The errors for deleting and for rolling back to a missing snapshot. {0} is the volume, {1} the snapshot's path."""


class Copies(Backend):
    """Volumes as plain files."""

    def path(self, volume: Volume) -> Path:
        if volume.storage.type in POOL_BASED:
            return _storage_directory(volume.storage) / volume.name
        path = super().path(volume)
        return path.with_suffix("") / _RAW_FILE if _is_raw_on_btrfs(volume) else path

    def volumes(self, storage: Storage) -> dict[str, int]:
        if storage.type in POOL_BASED:
            paths = sorted(_storage_directory(storage).glob("*"))
            disks = [path for path in paths if Volume(storage, path.name).owner and "@" not in path.name]
            return {path.name: path.stat().st_size for path in disks}
        if storage.type not in FILE_BASED:
            return {}
        images = Volume(storage, "0/x").path.parent.parent
        files = sorted(path for path in images.glob("*/*") if not path.name.startswith(".") and "@" not in path.name)
        sizes = {}
        for path in files:
            name, is_raw = str(path.relative_to(images)), (path / _RAW_FILE).is_file() and not path.suffix
            sizes[f"{name}.raw" if is_raw else name] = (path / _RAW_FILE if is_raw else path).stat().st_size
        return sizes

    def allocate(self, volume: Volume, _size: int) -> None:
        volume.path.parent.mkdir(parents=True, exist_ok=True)
        if volume.name.endswith(".subvol"):
            volume.path.mkdir(exist_ok=True)
        else:
            volume.path.touch()

    def free(self, volume: Volume) -> None:
        for path in self.files(volume):
            _remove(path)

    def take_snapshot(self, volume: Volume, snapshot: str) -> None:
        _copy(_entry(volume), _snapshot_path(volume, snapshot))

    def drop_snapshot(self, volume: Volume, snapshot: str) -> None:
        path = _snapshot_path(volume, snapshot)
        if volume.has_copies and not path.exists():
            raise _not_found(_ERRORS[volume.storage.type][0], volume, path)
        _remove(path)

    def newer_snapshots(self, volume: Volume, snapshot: str) -> list[str]:
        if volume.has_copies:
            return []
        paths, target = _snapshot_paths(volume), _snapshot_path(volume, snapshot)
        if target not in paths:
            raise missing_snapshot(volume, snapshot)
        return [path.name for path in paths[paths.index(target) + 1 :]] if volume.is_chain else []

    def roll_back(self, volume: Volume, snapshot: str) -> None:
        path = _snapshot_path(volume, snapshot)
        if volume.has_copies and not path.exists():
            # LVM-thin removes the volume before it checks that the snapshot exists.
            if volume.storage.type == "lvmthin":
                volume.path.unlink()
            raise _not_found(_ERRORS[volume.storage.type][1], volume, path)
        _copy(path, _entry(volume))

    def read(self, volume: Volume) -> bytes:
        return volume.path.read_bytes()

    def write(self, volume: Volume, content: bytes) -> None:
        volume.path.write_bytes(content)

    def files(self, volume: Volume) -> list[Path]:
        return [_entry(volume), *_snapshot_paths(volume)]


BACKEND = Copies()


def group_directory(group: str) -> Path:
    """Return the directory of an LVM volume group."""
    return _ROOT / "lvm" / group


def pool_directory(pool: str) -> Path:
    """Return the directory of a Ceph pool."""
    return _ROOT / "rbd" / pool


def _storage_directory(storage: Storage) -> Path:
    if storage.type == "lvmthin":
        return group_directory(storage.options["vgname"]) / storage.options["thinpool"]
    return pool_directory(storage.options.get("pool", "rbd")) / storage.options.get("namespace", "")


def _is_raw_on_btrfs(volume: Volume) -> bool:
    return volume.storage.type == "btrfs" and volume.name.endswith(".raw") and bool(volume.owner)


def _entry(volume: Volume) -> Path:
    """Return the file or directory that the storage lists for a volume."""
    return volume.path.parent if _is_raw_on_btrfs(volume) else volume.path


def _snapshot_path(volume: Volume, snapshot: str) -> Path:
    entry = _entry(volume)
    if volume.has_copies:
        return entry.with_name(_NAMES[volume.storage.type].format(entry.name, snapshot))
    return entry.with_name(f"snap-{snapshot}-{entry.name}" if volume.is_chain else f".{entry.name}@{snapshot}")


def _snapshot_paths(volume: Volume) -> list[Path]:
    """Return the paths of a volume's snapshot copies, oldest first."""
    pattern = _snapshot_path(volume, "*")
    return sorted(pattern.parent.glob(pattern.name), key=lambda path: path.stat().st_mtime_ns)


def _copy(source: Path, target: Path) -> None:
    """Replace the content of the file or directory *target* by that of *source*."""
    if source.is_dir():
        shutil.rmtree(target, ignore_errors=True)
        shutil.copytree(source, target, symlinks=True)
    else:
        shutil.copyfile(source, target)


def _remove(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def _not_found(template: str, volume: Volume, snapshot: Path) -> CommandError:
    container = volume.storage.options.get("vgname", snapshot.parent.name)
    return CommandError(f"{template.format(_entry(volume).name, f'{container}/{snapshot.name}')}: not found")
