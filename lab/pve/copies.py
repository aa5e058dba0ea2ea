"""Emulate LVM-thin, Ceph RBD and btrfs volumes as plain files. A snapshot is a copy next to its volume.

The copy has the name that the real storage gives the snapshot. The module also provides `lvs` and `rbd ls -l`, because
LVM-thin and RBD volumes have no storage path in which they could be listed.
"""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

from .cfs import CommandError

_ROOT = Path("/var/lib/pvelab/volumes")
POOL_OPTIONS = {"lvmthin": "vgname", "rbd": "pool"}
"""The storage types without a path, each with the option that names its volume group or pool."""
TYPES = (*POOL_OPTIONS, "btrfs")
"""The storage types that can roll back to any snapshot and keep the newer snapshots."""
_NAMES = {"lvmthin": "snap_{}_{}", "rbd": "{}@{}", "btrfs": "{}@{}"}
_ERRORS = {
    "lvmthin": ("lvremove snapshot '{1}' error", "lvm rollback '{1}' error"),
    "rbd": ("rbd snapshot '{0}' error", "rbd snapshot {0} error"),
    "btrfs": ("deleting the subvolume {1} failed", "there is no subvolume {1}"),
}
"""The errors for deleting and for rolling back to a missing snapshot. {0} is the volume, {1} the snapshot's path."""
_NOT_FOUND = "not found"


def volume_directory(kind: str, options: dict[str, str]) -> Path:
    """Return the directory that holds the volumes of a storage whose type is in :data:`POOL_OPTIONS`."""
    return _ROOT / kind / options.get(POOL_OPTIONS[kind], "rbd")


def name(kind: str, volume: str, snapshot: str) -> str:
    """Return the name that the storage type gives to a snapshot of a volume."""
    return _NAMES[kind].format(volume.removesuffix(".raw") if kind == "btrfs" else volume, snapshot)


def copy(source: Path, target: Path) -> None:
    """Replace the content of the file or directory *target* by that of *source*."""
    if source.is_dir():
        shutil.rmtree(target, ignore_errors=True)
        shutil.copytree(source, target, symlinks=True)
    else:
        shutil.copyfile(source, target)


def drop(kind: str, volume: Path, snapshot: Path) -> None:
    """Delete a snapshot.

    Raises:
        CommandError: the snapshot does not exist.
    """
    if not snapshot.exists():
        raise CommandError(
            f"{_ERRORS[kind][0].format(volume.name, f'{snapshot.parent.name}/{snapshot.name}')}: {_NOT_FOUND}"
        )
    shutil.rmtree(snapshot) if snapshot.is_dir() else snapshot.unlink()


def roll_back(kind: str, volume: Path, snapshot: Path) -> None:
    """Roll a volume back to a snapshot. LVM-thin removes the volume before it checks that the snapshot exists.

    Raises:
        CommandError: the snapshot does not exist.
    """
    if not snapshot.exists():
        if kind == "lvmthin":
            volume.unlink()
        raise CommandError(
            f"{_ERRORS[kind][1].format(volume.name, f'{snapshot.parent.name}/{snapshot.name}')}: {_NOT_FOUND}"
        )
    copy(snapshot, volume)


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
