"""Prepare the sources that quote logs for masking. Any program can write to a log, so its numbers are private too."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection

from pvefleet.facts.task_logs import without_options

_STATUS = r"UPID:\S+ (?:[01] )?[0-9A-F]{8} (.*)"
_JSON_TEXT = r'(?:[^"\\\n]|\\.)*'
_MESSAGES = {
    **dict.fromkeys(("task-history", "recent-boot-tasks", "ha-tasks", "acme-orders", "backup-tasks"), _STATUS),
    "machine-states": rf'"status": "({_JSON_TEXT})"|"log": \["({_JSON_TEXT}(?:", "{_JSON_TEXT})*)"\]',
    "silent-tasks": rf'"last": "({_JSON_TEXT})"',
    "replication-logs": r"\t(.*)",
    "ssh-journal": r"(.+)",
    **dict.fromkeys(("unit-journals", "loop-journals"), r"^[\d.]+ \S+ \S+: (.*)"),
}
"""By source, a pattern whose last matching group is a message."""
_NUMBER = re.compile(r"UPID:\S+|20\d\d[-_]\d\d[-_]\d\d|__replicate_\S+|(?<![^\W_])(\d{4,})(?![^\W_])")


def prepare_log(source: str, text: str, vmids: Collection[str], mask_number: Callable[[str], str]) -> str:
    """Return the output of *source* without options, and with other digits for each long number in a message.

    VMIDs, dates, task IDs and the names of replication snapshots are kept.
    """

    def number(match: re.Match[str]) -> str:
        return match[0] if match[1] is None or match[1] in vmids else mask_number(match[1])

    def message(match: re.Match[str]) -> str:
        start, end = match.span(match.lastindex or 0)
        found = match.string[start:end]
        lines = found.split('", "') if source == "machine-states" else [found]
        masked = '", "'.join(_NUMBER.sub(number, without_options(line)) for line in lines)
        return match.string[match.start() : start] + masked + match.string[end : match.end()]

    return re.sub(_MESSAGES[source], message, text, flags=re.MULTILINE) if source in _MESSAGES else text
