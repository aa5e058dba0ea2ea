"""Emulate `qemu-img snapshot -l FILE`. The lab stores a qcow2 file's internal snapshots as hidden copies next to it."""

from __future__ import annotations

import sys
import time
from pathlib import Path

_LINE = "{:<8}{:<17}{:>11}{:>20}{:>15}{:>11}"


def main(argv: list[str]) -> int:
    """List the snapshots, oldest first. Print nothing if the file has no snapshots."""
    file = Path(argv[-1]) if argv else Path()
    if argv[:1] != ["snapshot"] or "-l" not in argv:
        print("qemu-img: only the list of snapshots is emulated", file=sys.stderr)
        return 1
    if not file.is_file():
        print(f"qemu-img: Could not open '{file}': No such file or directory", file=sys.stderr)
        return 1
    snapshots = sorted(file.parent.glob(f".{file.name}@*"), key=lambda path: path.stat().st_mtime_ns)
    if snapshots:
        print("Snapshot list:")
        print(_LINE.format("ID", "TAG", "VM_SIZE", "DATE", "VM_CLOCK", "ICOUNT"))
    for number, path in enumerate(snapshots, 1):
        date = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(path.stat().st_mtime))
        print(_LINE.format(number, path.name.rpartition("@")[2], "0 B", date, "0000:00:00.000", "0"))
    return 0
