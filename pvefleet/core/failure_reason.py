"""Extract the line that explains a native command's failure from the command's output."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

_LINE_PREFIX = re.compile(r"(?:[0-9]{4}-[0-9]{2}-[0-9]{2} [0-9]{2}:[0-9]{2}:[0-9]{2} )?(?:TASK (?=ERROR))?")
"""The timestamp and ``TASK`` prefix in front of a line's message."""
_ERROR = re.compile(r"ERROR: (?:migration aborted \(duration [0-9:]+\): )?(?!migration finished with problems)(.+)")
_DETAIL = re.compile(r"can't migrate local .+")
"""The line that a migration prints for each disk, before its final error refers the reader to the log."""
_USAGE = re.compile(r"(?:qm|pct|pvesr|pvesm|pvecm|pvenode|ha-manager|vzdump) .*(?:<[a-z][^>]*>|\[OPTIONS\]).*")
_LOCK_WAIT = frozenset({"trying to acquire lock...", "OK"})
"""What a task prints while it waits for a lock. Its cleanup may do that after the error."""
_ARCHIVE_DAMAGE = re.compile(
    r".+ : (?:Read|Decoding) error \([0-9]+\) : .+"
    r"|(?:gzip|lzop): .*(?:unexpected end of file|invalid compressed data|Checksum error).*"
    r"|vma: restore failed - (?:short vma|read short|wrong vma|vma extent|detected missing) .+"
    r"|tar: Unexpected EOF in archive"
)
"""What zstd, gzip, lzop, vma and tar print about a truncated or corrupt archive."""
_LOG_PREFIX = re.compile(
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
    r"|aborted due to compilation errors"
    r"|^BEGIN failed--compilation aborted|^migration (?:aborted|finished with problems)|^[Jj]ob (?:errors|failed)$"
)
"""These lines only report that something has failed. The reason is in an earlier line."""
_PROBLEM = re.compile(
    r"\b(?:error|fail(?:ed|ure|s)?|fatal|unable|cannot|can't|could ?n[o']t|not?|denied|refused|invalid|unknown|bad"
    r"|unsupported|missing|timeout|timed out|insufficient|undefined|unreachable|expired|mismatch|busy)\b|^kvm: ",
    re.IGNORECASE,
)
_LONG_LIST = re.compile(r"([^\s,]+),\S{60,}")


def failure_reason(output: Sequence[str]) -> str:
    """Return the first ``ERROR:`` message in *output*, or else its last message; empty if there is no output."""
    return first_error(output) or _restore_error(output) or last_message(output)


def is_archive_damage(line: str) -> bool:
    """Return whether *line* reports a truncated or corrupt archive."""
    return _ARCHIVE_DAMAGE.fullmatch(line) is not None


def _restore_error(output: Sequence[str]) -> str:
    """Return why a restore has failed. Its last line only gives the exit code of a pipeline."""
    lines = (line.strip() for line in output)
    return next((line for line in lines if is_archive_damage(line) or line.startswith("vma: restore failed")), "")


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
    messages = [line for line in lines[:usage] if not _USAGE.fullmatch(line) and line not in _LOCK_WAIT]
    return (messages or lines or [""])[-1]


def without_long_lists(error: str) -> str:
    """Shorten each list that is too long to wrap, such as the ciphers of a server, to its first item."""
    return _LONG_LIST.sub(r"\1,...", error)


def is_generic(line: str) -> bool:
    """Check that *line* only reports that something has failed, without a reason."""
    return _GENERIC.search(line) is not None


def first_specific_error(output: Iterable[str]) -> str:
    """Return the first line of *output* that gives a reason for a failure; empty if all lines are generic."""
    lines = [line.strip() for line in output]
    hook_output = [match[1] for line in lines if (match := _HOOK_OUTPUT.search(line))]
    messages = [_LOG_PREFIX.sub("", line, count=1) for line in lines if line and not _CHATTER.match(line)]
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
