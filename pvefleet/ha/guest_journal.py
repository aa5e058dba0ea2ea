"""Error messages about one guest, and about its tasks, from the journals of the CRM and the LRMs."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime

SECONDS = 6.0
_MOST = 8
_LINE = re.compile(r"(?P<at>\d+\.\d+) \S+ [^:]+: (?P<message>.*)")
_WRONG = re.compile(r"error|fail|unable|wrong|no recovery node|end task (?!.*: OK$)", re.IGNORECASE)
"""Matches messages that report a problem. The "end task" line of a failed task ends with the error instead of OK."""


def argv(sid: str) -> tuple[str, ...]:
    """Return the command that prints the newest HA messages about a guest. Any node may have been the master."""
    pattern = rf"\b{sid}\b|:{sid.partition(':')[2]}:"
    units = ("-u", "pve-ha-crm", "-u", "pve-ha-lrm")
    return (
        "journalctl",
        "-q",
        "--no-pager",
        *units,
        "--since=-7days",
        "-g",
        pattern,
        "-r",
        "-o",
        "short-unix",
        "-n",
        "200",
    )


def troubles(said: Mapping[str, str]) -> tuple[str, ...]:
    """Return the most recent error messages, oldest first. *said* maps each node to its journal output."""
    entries = sorted(set(_told(said)))
    return tuple(f"{_when(at)} {node} {message}" for at, node, message in entries[-_MOST:])


def _told(said: Mapping[str, str]) -> Iterable[tuple[float, str, str]]:
    for node, text in said.items():
        for line in filter(None, map(_LINE.match, text.splitlines())):
            if _WRONG.search(line["message"]):
                yield float(line["at"]), node, line["message"]


def _when(at: float) -> str:
    return datetime.fromtimestamp(int(at), tz=UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
