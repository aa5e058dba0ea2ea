"""Interpret the log of a job's last run: its result, and the lines that explain a failure."""

from __future__ import annotations

import re
from collections.abc import Sequence

_LINE_PREFIX = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2} [0-9:]{8} (?:[0-9]+-[0-9]+: )?")
_END = "end replication job"
_ERROR_END = "end replication job with error: "
_ROUTINE_PREFIXES = (
    *("start replication job", "guest => ", "volumes => ", "freeze guest", "thaw guest", "create snapshot "),
    *("using ", "incremental sync ", "full sync ", "send from ", "total estimated size", "TIME ", "successfully "),
    *("delete ", "(remote_finalize_local_job) delete ", _END),
)
"""Prefixes of the routine messages of a successful run."""
_LINES_KEPT = 4


def strip_prefixes(lines: Sequence[str]) -> list[str]:
    """Return the log lines without their timestamp and job ID."""
    return [_LINE_PREFIX.sub("", line, count=1) for line in lines]


def ended_with_error(lines: Sequence[str]) -> bool | None:
    """Return whether the logged run ended with an error; None if the log has no end marker."""
    for message in reversed(strip_prefixes(lines)):
        if message.startswith(_ERROR_END):
            return True
        if message == _END:
            return False
    return None


def diagnostic_lines(lines: Sequence[str]) -> tuple[str, ...]:
    """Return the last diagnostic lines of a failed run's log, without routine messages and the final error."""
    if not ended_with_error(lines):
        return ()
    texts = strip_prefixes(lines)
    last = max(number for number, message in enumerate(texts) if message.startswith(_ERROR_END))
    diagnostics = [message for message in texts[:last] if message.strip() and not message.startswith(_ROUTINE_PREFIXES)]
    return tuple(diagnostics[-_LINES_KEPT:])


def failure_reason(error: str, log: Sequence[str]) -> str:
    """Return a one-line reason: *error*, or the last line of *log* if *error* only names a failed command."""
    first = next((line.strip() for line in error.splitlines() if line.strip()), "")
    if log and (not first or first.startswith("command '")):
        return re.sub(r"^\((?:remote_[a-z_]+)\) ", "", log[-1])
    return first or "no error message was recorded"
