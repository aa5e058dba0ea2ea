"""Emulate `date` on a node with a skewed clock.

All lab nodes share the host's clock. This command replaces the real one only while node.json sets `date_skew`.
"""

from __future__ import annotations

import os
import time
from typing import NoReturn

from .layout import NodeSettings

REAL = "/usr/bin/date.real"
_TIME_OPTIONS = ("-d", "--date", "-r", "--reference", "-s", "--set", "-f", "--file")


def main(argv: list[str]) -> NoReturn:
    """Exec the real `date` with the skewed time, unless the command line specifies a time."""
    has_time = any(arg.startswith(_TIME_OPTIONS) for arg in argv)
    now = [] if has_time else [f"--date=@{time.time() + NodeSettings.load().date_skew:.9f}"]
    os.execv(REAL, ["date", *now, *argv])
