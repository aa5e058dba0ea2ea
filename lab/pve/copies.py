"""The default storage backend. A volume is a plain file or directory, and a snapshot is a copy next to its volume.

The copy has the name that the real storage gives the snapshot. The internal snapshots of a qcow2 file are hidden files.
The module also provides `lvs` and `rbd ls -l`, because LVM-thin and RBD volumes have no storage path.
"""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

from .cfs import CommandError
from .storage import FILE_BASED, POOL_OPTIONS, Backend, Storage, Volume, missing_snapshot

_ROOT = Path("/var/lib/pvelab/volumes")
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
        if volume.storage.type in POOL_OPTIONS:
            return _pool_directory(volume.storage) / volume.name
        return super().path(volume)

    def volumes(self, storage: Storage) -> dict[str, int]:
        if storage.type in POOL_OPTIONS:
            paths = sorted(_pool_directory(storage).glob("*"))
            disks = [path for path in paths if Volume(storage, path.name).owner and "@" not in path.name]
            return {path.name: path.stat().st_size for path in disks}
        if storage.type not in FILE_BASED:
            return {}
        images = Volume(storage, "0/x").path.parent.parent
        files = sorted(path for path in images.glob("*/*") if not path.name.startswith("."))
        return {str(path.relative_to(images)): path.stat().st_size for path in files}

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
        _copy(volume.path, _snapshot_path(volume, snapshot))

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
        _copy(path, volume.path)

    def read(self, volume: Volume) -> bytes:
        return volume.path.read_bytes()

    def write(self, volume: Volume, content: bytes) -> None:
        volume.path.write_bytes(content)

    def files(self, volume: Volume) -> list[Path]:
        return [volume.path, *_snapshot_paths(volume)]


BACKEND = Copies()


def _pool_directory(storage: Storage) -> Path:
    return _ROOT / storage.type / storage.options.get(POOL_OPTIONS[storage.type], "rbd")


def _snapshot_path(volume: Volume, snapshot: str) -> Path:
    kind, name = volume.storage.type, volume.path.name
    if volume.has_copies:
        disk = name.removesuffix(".raw") if kind == "btrfs" else name
        return volume.path.with_name(_NAMES[kind].format(disk, snapshot))
    return volume.path.with_name(f"snap-{snapshot}-{name}" if volume.is_chain else f".{name}@{snapshot}")


def _snapshot_paths(volume: Volume) -> list[Path]:
    """Return the paths of a volume's snapshot copies, oldest first."""
    return sorted(volume.path.parent.glob(_snapshot_path(volume, "*").name), key=lambda path: path.stat().st_mtime_ns)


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
    return CommandError(f"{template.format(volume.path.name, f'{snapshot.parent.name}/{snapshot.name}')}: not found")


def main(argv: list[str]) -> int:
    """List the volumes of a group as `lvs --noheadings -o lv_name GROUP` does, or of a pool as `rbd -p POOL ls -l`."""
    is_lvs = Path(sys.argv[0]).name == "lvs"
    pool = argv[-1] if is_lvs else argv[argv.index("-p") + 1] if "-p" in argv else "rbd"
    directory = _ROOT / ("lvmthin" if is_lvs else "rbd") / pool
    if not directory.is_dir():
        message = f'Volume group "{pool}" not found' if is_lvs else f"rbd: error opening pool '{pool}'"
        print(f"  {message}" if is_lvs else message, file=sys.stderr)
        return 5 if is_lvs else 2
    if not is_lvs:
        print("NAME  SIZE  PARENT  FMT  PROT  LOCK")
    paths = sorted(directory.iterdir())
    # lvs pads every name with spaces to the width of the longest one.
    width = max((len(path.name) for path in paths), default=0)
    for path in paths:
        print(f"  {path.name:<{width}}" if is_lvs else f"{path.name}  {path.stat().st_size} B            2")
    return 0
