"""Recognize the ZFS snapshots of other tools by their names. On a standby, they may be the only restore points."""

from __future__ import annotations

import re
from collections.abc import Iterable

# Where the prefix is distinctive, it alone decides, because the timestamps vary between versions and settings.
_NAME_PATTERNS = {
    "sanoid": re.compile(r"autosnap_"),  # autosnap_2026-11-21_03:00:01_daily
    "syncoid": re.compile(r"syncoid_"),  # syncoid_HOST_2026-11-21:03:00:01-GMT01:00
    "pve-zsync": re.compile(r"rep_.*\d{4}-\d\d-\d\d_\d\d:\d\d:\d\d$"),  # rep_JOB_2026-11-21_03:00:01
    "zrepl": re.compile(r"zrepl_"),  # zrepl_20261121_030001_000
    "zfs-auto-snapshot": re.compile(r"zfs-auto-snap"),  # zfs-auto-snap_daily-2026-11-21-0300
}
SENDERS = frozenset({"syncoid", "pve-zsync", "zrepl"})
"""The tools that replicate, and overwrite whatever has the name of their target volume."""


def tool_of_snapshot(name: str) -> str:
    """Return the tool that owns the snapshot *name*, or an empty string if the name is not recognized."""
    return next((tool for tool, pattern in _NAME_PATTERNS.items() if pattern.match(name)), "")


def tools_of_snapshots(names: Iterable[str]) -> tuple[str, ...]:
    """Return the tools that own any of the snapshots *names*, sorted."""
    return tuple(sorted(set(filter(None, map(tool_of_snapshot, names)))))
