"""When a node had quorum, and how many members it saw, according to corosync's journal."""

from __future__ import annotations

import re
from collections.abc import Iterator

_MAX_LINES = 2000
_PATTERN = r"primary component|Members\[|starting up|exiting"
_LINE = re.compile(r"(\d+)\.\d+ (.*)")
_MEMBERS = re.compile(r"\[QUORUM\] Members\[(\d+)\]")


def journal_command(until: int) -> tuple[str, ...]:
    """Return the command that prints the relevant journal lines up to the time *until*, newest first."""
    journal = ("journalctl", "-q", "--no-pager", "-o", "short-unix", "-u", "corosync")
    return (*journal, "--until", f"@{until}", "-g", _PATTERN, "-r", "-n", str(_MAX_LINES))


def quorum_changes(text: str) -> Iterator[tuple[int, bool | None, int | None]]:
    """Yield the time, the quorum state and the number of members for each change, oldest first.

    The quorum state is None if corosync has ended. The number of members is None as well if corosync ended without
    logging it, as in a power failure, at some time after its last line. Nothing is yielded until the journal shows the
    state.
    """
    quorate: bool | None = None
    members = last = 0
    for line in filter(None, map(_LINE.match, reversed(text.splitlines()))):
        at, message = int(line[1]), line[2]
        if "exiting" in message:
            quorate, members = None, 0
            yield at, quorate, members
            continue
        if "starting up" in message:
            if quorate is not None:
                yield min(last + 1, at), None, None
            quorate, members = False, 1
        elif "primary component" in message:
            quorate = "non-primary" not in message
        elif counted := _MEMBERS.search(message):
            members = int(counted[1])
        last = at
        if quorate is not None:
            yield at, quorate, members
