"""Find the line of a verbose native output that gives the reason for a failure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

_PREFIX = re.compile(
    r"(?:\d{4}-\d\d-\d\d \d\d:\d\d:\d\d:? )?(?:\[[^]\s]+\] )?(?:(?:TASK )?ERROR: |ERROR +\S+ - \S+ - )?"
    r"(?:(?:\w*_\w+|setup|main): \d+ )?(?:(?:start|startup) failed: )?"
)
"""The time, the level, and LXC's function name and line number in front of a message."""
_HOOK_OUTPUT = re.compile(r"Script exec .* produced output: (.+)")
_CHATTER = re.compile(r"(?:debug\d:|OpenSSH_|TRACE |DEBUG |INFO[ :]|NOTICE |-- |@|Name +Type +Status)")
_WARNING = re.compile(r"\bwarn(?:ing)?\b", re.IGNORECASE)
_GENERIC = re.compile(
    r"Script exited with status|Failed to run lxc\.hook\.|Failed to (?:initialize|spawn|setup) container"
    r"|An error occurred in another process|startup for container '\d+' failed|Failed to (?:create|setup) the network"
    r"|QEMU exited with code|network script \S+ failed with status|^command '.*' failed: exit code \d+$"
    r"|Failed with result|(?:Main|Control) process exited|^Failed to start \S+\.service|Start request repeated too"
    r"|Scheduled restart job|^Job for \S+ failed|^See \"systemctl status|^Compilation failed in require"
    r"|^BEGIN failed--compilation aborted|^migration (?:aborted|finished with problems)|^[Jj]ob (?:errors|failed)$"
)
"""These lines only report that something has failed. The reason is in an earlier line."""
_PROBLEM = re.compile(
    r"\b(?:error|fail(?:ed|ure|s)?|fatal|unable|cannot|can't|could ?n[o']t|not?|denied|refused|invalid|unknown|bad"
    r"|unsupported|missing|timeout|timed out|insufficient|undefined|unreachable|expired|mismatch|busy)\b|^kvm: ",
    re.IGNORECASE,
)
_LONG_LIST = re.compile(r"([^\s,]+),\S{60,}")


def without_long_lists(error: str) -> str:
    """Shorten each list that is too long to wrap, such as the ciphers of a server, to its first item."""
    return _LONG_LIST.sub(r"\1,...", error)


def first_specific_error(output: Iterable[str]) -> str:
    """Return the first line of *output* that gives a reason for a failure; empty if all lines are generic."""
    lines = [line.strip() for line in output]
    hook_output = [match[1] for line in lines if (match := _HOOK_OUTPUT.search(line))]
    messages = [_PREFIX.sub("", line, count=1) for line in lines if line and not _CHATTER.match(line)]
    specific = [line for line in (*hook_output, *messages) if not _GENERIC.search(line)]
    errors = [line for line in specific if not _WARNING.search(line)]
    # A program that fails usually prints the reason last, whatever its wording.
    first_generic = next((index for index, line in enumerate(messages) if _GENERIC.search(line)), 0)
    last_words = [line for line in (*hook_output, *messages[:first_generic]) if line in errors]
    return next(filter(_PROBLEM.search, errors), last_words[-1] if last_words else "")


def specific_reason(reason: str, line: str, output: Sequence[str]) -> str:
    """Return *reason*, with the first specific error of *output* in place of *line* if that line says nothing."""
    if not line or first_specific_error((line,)):
        return reason
    return reason.replace(line, first_specific_error(output) or line)
