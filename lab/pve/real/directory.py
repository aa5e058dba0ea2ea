"""A `dir` storage on a real file system."""

from __future__ import annotations

import os
import shutil

from lab.pve.copies import Copies
from lab.pve.storage import Backend, Storage, Volume


class Directory(Copies):
    """Sparse files of their full size. As in other labs, the snapshots of a qcow2 file are copies."""

    def sizes(self, storage: Storage) -> tuple[int, int]:
        Volume(storage, "").path.mkdir(parents=True, exist_ok=True)
        usage = shutil.disk_usage(storage.options["path"])
        return usage.total, usage.used

    def allocate(self, volume: Volume, size: int) -> None:
        super().allocate(volume, size)
        if volume.name.endswith(".raw"):
            os.truncate(volume.path, size)

    def read(self, volume: Volume) -> bytes:
        return Backend.read(self, volume)

    def write(self, volume: Volume, content: bytes) -> None:
        Backend.write(self, volume, content)


BACKEND = Directory()
