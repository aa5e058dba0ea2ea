"""Extract the line that explains a native command's failure from the command's output."""

from __future__ import annotations

import re
from collections.abc import Sequence

_LINE_PREFIX = re.compile(r"(?:[0-9]{4}-[0-9]{2}-[0-9]{2} [0-9]{2}:[0-9]{2}:[0-9]{2} )?(?:TASK (?=ERROR))?")
"""The timestamp and ``TASK`` prefix in front of a line's message."""
_ERROR = re.compile(r"ERROR: (?:migration aborted \(duration [0-9:]+\): )?(?!migration finished with problems)(.+)")
_DETAIL = re.compile(r"can't migrate local .+")
"""The line that a migration prints for each disk, before its final error refers the reader to the log."""
_USAGE = re.compile(r"(?:qm|pct|pvesr|pvesm|pvecm|pvenode|ha-manager|vzdump) .*(?:<[a-z][^>]*>|\[OPTIONS\]).*")


def failure_reason(output: Sequence[str]) -> str:
    """Return the first ``ERROR:`` message in *output*, or else its last message; empty if there is no output."""
    return first_error(output) or last_message(output)


def first_error(output: Sequence[str]) -> str:
    """Return the first ``ERROR:`` message in *output*, or an empty string. Later errors are consequences of it."""
    lines = [_LINE_PREFIX.sub("", line.strip(), count=1) for line in output]
    first = next((match[1] for line in lines if (match := _ERROR.fullmatch(line))), "")
    details = [line for line in lines if _DETAIL.fullmatch(line)] if first.endswith("check log") else []
    return details[0] if details else first


def last_message(output: Sequence[str]) -> str:
    """Return the last non-empty line before any usage text, which follows the reason but does not explain it."""
    lines = [text for line in output if (text := _LINE_PREFIX.sub("", line.strip(), count=1))]
    usage = next((index for index, line in enumerate(lines) if line.lower().startswith("usage:")), len(lines))
    messages = [line for line in lines[:usage] if not _USAGE.fullmatch(line)]
    return (messages or lines or [""])[-1]
