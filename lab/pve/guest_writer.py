"""The workload of a guest with the tag ``lab-writer``: it keeps its disks open and appends numbered, synced records.

A record is the line ``INSTANCE NUMBER TIME``. An instance is one run of the guest, from its start to its stop. Each
write is logged in ``LEDGERS/VMID``, outside the pool, as ``DISK RESULT RECORD``. The result ``ok`` acknowledges it.
"""

from __future__ import annotations

import itertools
import os
import time
from collections.abc import Sequence
from pathlib import Path

TAG = "lab-writer"
LEDGERS = Path("/var/lib/pvelab/ledgers")
RECORD_FILE = "records"
"""The file in a container's volume that has the records."""
RECORD_BYTES = 64
CAPACITY = 2048 * RECORD_BYTES
"""The records of a disk are within this many bytes from its start. The guest stops writing to a full disk."""
_PAUSE = 1.0


class _Disk:
    def __init__(self, path: str) -> None:
        is_subvol = Path(path).is_dir()
        self._descriptor = (
            os.open(Path(path, RECORD_FILE), os.O_RDWR | os.O_CREAT) if is_subvol else os.open(path, os.O_RDWR)
        )
        self._offset = len(os.pread(self._descriptor, CAPACITY, 0).rstrip(b"\0"))

    def append(self, record: str) -> str:
        if self._offset >= CAPACITY:
            return "full"
        try:
            os.pwrite(self._descriptor, f"{record:{RECORD_BYTES - 1}}\n".encode(), self._offset)
            os.fsync(self._descriptor)
        except OSError:
            return "failed"
        self._offset += RECORD_BYTES
        return "ok"


def write_records(vmid: str, paths: Sequence[str]) -> None:
    """Write to the disks at *paths* until the process ends."""
    instance = f"{os.uname().nodename}:{os.urandom(3).hex()}"
    disks = {Path(path).name: _Disk(path) for path in paths}
    LEDGERS.mkdir(parents=True, exist_ok=True)
    with (LEDGERS / vmid).open("a", buffering=1) as ledger:
        for number in itertools.count(1):
            for name, disk in disks.items():
                record = f"{instance} {number} {time.time():.3f}"
                ledger.write(f"{name} {disk.append(record)} {record}\n")
            time.sleep(_PAUSE)
