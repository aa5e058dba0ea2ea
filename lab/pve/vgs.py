"""Emulate the `vgs` call that prints the free bytes of a volume group. Every group is on a disk of 301 GiB."""

from __future__ import annotations

import sys

from . import copies
from .lvs import NOT_FOUND, missing_group_errors

_OPTIONS = ["--noheadings", "--units", "b", "--nosuffix", "-o", "vg_free"]
_GROUP_BYTES = (301 << 30) - (4 << 20)
"""LVM's metadata takes the disk's first extent."""


def main(argv: list[str]) -> int:
    """Print the space that the group's thick volumes leave free."""
    if argv[:-1] != _OPTIONS:
        print(f"  vgs: only {' '.join(_OPTIONS)} GROUP is emulated", file=sys.stderr)
        return 3
    group = copies.group_directory(argv[-1])
    if not group.is_dir():
        for message in missing_group_errors(argv[-1]):
            print(f"  {message}", file=sys.stderr)
        return NOT_FOUND
    print(f"  {_GROUP_BYTES - sum(path.stat().st_size for path in group.iterdir() if path.is_file())}")
    return 0
