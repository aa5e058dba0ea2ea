"""Error messages about one guest, and about its tasks, from the journals of the CRM and the LRMs."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from pvefleet.core.formatting import utc_time

JOURNAL_TIMEOUT = 6.0
_MAX_MESSAGES = 8
_LINE = re.compile(r"(?P<at>\d+\.\d+) \S+ [^:]+: (?P<message>.*)")
_ERROR_PATTERN = re.compile(r"error|fail|unable|wrong|no recovery node|end task (?!.*: OK$)", re.IGNORECASE)
"""Matches messages that report a problem. The "end task" line of a failed task ends with the error instead of OK."""


def journalctl_argv(sid: str) -> tuple[str, ...]:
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


def recent_errors(journals: Mapping[str, str]) -> tuple[str, ...]:
    """Return the most recent error messages, oldest first. *journals* maps each node to its journal output."""
    entries = sorted(set(_error_entries(journals)))
    return tuple(f"{utc_time(at)} {node} {message}" for at, node, message in entries[-_MAX_MESSAGES:])


def _error_entries(journals: Mapping[str, str]) -> Iterable[tuple[float, str, str]]:
    for node, text in journals.items():
        for line in filter(None, map(_LINE.match, text.splitlines())):
            if _ERROR_PATTERN.search(line["message"]):
                yield float(line["at"]), node, line["message"]
