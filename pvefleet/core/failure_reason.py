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
_LOCK_WAIT = frozenset({"trying to acquire lock...", "OK"})
"""What a task prints while it waits for a lock. Its cleanup may do that after the error."""
_ARCHIVE_DAMAGE = re.compile(
    r".+ : (?:Read|Decoding) error \([0-9]+\) : .+"
    r"|(?:gzip|lzop): .*(?:unexpected end of file|invalid compressed data|Checksum error).*"
    r"|vma: restore failed - (?:short vma|read short|wrong vma|vma extent|detected missing) .+"
    r"|tar: Unexpected EOF in archive"
)
"""What zstd, gzip, lzop, vma and tar print about a truncated or corrupt archive."""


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
