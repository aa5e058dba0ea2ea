"""Emulate `lvcreate -s -n NAME /dev/GROUP/ORIGIN`, for the thin volumes that :mod:`copies` keeps."""

from __future__ import annotations

import re
import shutil
import sys

from . import copies

_FAILED = 5


def main(argv: list[str]) -> int:
    """Take a thin snapshot of one logical volume."""
    match = re.fullmatch(r"-s -n ([^/ ]+) /dev/([^/ ]+)/([^/ ]+)", " ".join(argv))
    if match is None:
        print("  lvcreate: only -s -n NAME /dev/GROUP/ORIGIN is emulated", file=sys.stderr)
        return 3
    name, group, origin = match.groups()
    volumes = {path.name: path for path in copies.group_directory(group).glob("*/*")}
    if origin not in volumes:
        print(f"  Snapshot origin LV {origin} not found in Volume group {group}.", file=sys.stderr)
        return _FAILED
    if name in volumes:
        print(f'  Logical Volume "{name}" already exists in volume group "{group}"', file=sys.stderr)
        return _FAILED
    shutil.copyfile(volumes[origin], volumes[origin].with_name(name))
    print(f'  Logical volume "{name}" created.')
    return 0
