"""The volumes of a `btrfs` storage, on real Btrfs."""

from __future__ import annotations

import ctypes
import os
from pathlib import Path

from lab.pve.cfs import CommandError
from lab.pve.storage import Storage, Volume

from .commands import run
from .directory import Directory

_RAW_FILE = "disk.raw"
_RENAME_EXCHANGE = 2


class Btrfs(Directory):
    """Each volume is a subvolume, and each snapshot the read-only subvolume `VOLUME@SNAPSHOT` next to it.

    The volume `NAME.raw` is the file `disk.raw` in the subvolume `NAME`.
    """

    def volumes(self, storage: Storage) -> dict[str, int]:
        sizes = {}
        for path in sorted(Path(storage.options["path"], "images").glob("*/*")):
            name = f"{path.parent.name}/{path.name}"
            if "@" in name:
                continue
            if path.suffix == ".subvol":
                sizes[name] = 0
            elif not path.suffix:
                sizes[f"{name}.raw"] = (path / _RAW_FILE).stat().st_size
        return sizes

    def allocate(self, volume: Volume, size: int) -> None:
        if not volume.name.endswith((".raw", ".subvol")):
            raise CommandError(f"the lab's Btrfs storage has only raw images and subvolumes, not '{volume.name}'")
        _subvolume(volume).parent.mkdir(parents=True, exist_ok=True)
        _subvolume_command("create", "--", _subvolume(volume))
        if not volume.is_file_system:
            with volume.path.open("xb") as image:
                image.truncate(size)

    def free(self, volume: Volume) -> None:
        subvolume = _subvolume(volume)
        _subvolume_command("delete", "--", *subvolume.parent.glob(f"{subvolume.name}@*"), subvolume)
        if not any(subvolume.parent.iterdir()):
            subvolume.parent.rmdir()

    def take_snapshot(self, volume: Volume, snapshot: str) -> None:
        _subvolume_command("snapshot", "-r", "--", _subvolume(volume), f"{_subvolume(volume)}@{snapshot}")

    def drop_snapshot(self, volume: Volume, snapshot: str) -> None:
        _subvolume_command("delete", "--", f"{_subvolume(volume)}@{snapshot}")

    def roll_back(self, volume: Volume, snapshot: str) -> None:
        subvolume = _subvolume(volume)
        staged = f"{subvolume}.tmp.{os.getpid()}"
        _subvolume_command("snapshot", "--", f"{subvolume}@{snapshot}", staged)
        libc = ctypes.CDLL(None, use_errno=True)
        failed = libc.renameat2(-1, os.fsencode(staged), -1, os.fsencode(subvolume), _RENAME_EXCHANGE)
        reason = os.strerror(ctypes.get_errno())
        _subvolume_command("delete", "--", staged)
        if failed:
            raise CommandError(f"failed to rotate '{staged}' into place at '{subvolume}' - {reason}")


BACKEND = Btrfs()


def _subvolume(volume: Volume) -> Path:
    return volume.path if volume.is_file_system else volume.path.parent


def _subvolume_command(*arguments: str | Path) -> None:
    argv = ["subvolume", *map(str, arguments)]
    run("btrfs", "-q", *argv, context=f"command 'btrfs {' '.join(argv)}' failed")
