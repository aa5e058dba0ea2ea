"""When a node had quorum, and with how many, by its corosync's journal."""

from __future__ import annotations

import re
from collections.abc import Iterator

_MOST = 2000
_SAID = r"primary component|Members\[|starting up|exiting"
_LINE = re.compile(r"(\d+)\.\d+ (.*)")
_MEMBERS = re.compile(r"\[QUORUM\] Members\[(\d+)\]")


def command(until: int) -> tuple[str, ...]:
    """Return what prints the journal's lines up to a moment, the newest first."""
    journal = ("journalctl", "-q", "--no-pager", "-o", "short-unix", "-u", "corosync")
    return (*journal, "--until", f"@{until}", "-g", _SAID, "-r", "-n", str(_MOST))


def changes(text: str) -> Iterator[tuple[int, bool | None, int | None]]:
    """Yield each change, the oldest first: when, whether it had quorum then, and the number of members.

    No quorum either way stands for a corosync that has ended; no members for one that has gone without a word, some
    time after its last one, as with its node's power. Nothing is yielded before the journal says how things stand.
    """
    quorate: bool | None = None
    members = last = 0
    for line in filter(None, map(_LINE.match, reversed(text.splitlines()))):
        at, said = int(line[1]), line[2]
        if "exiting" in said:
            quorate, members = None, 0
            yield at, quorate, members
            continue
        if "starting up" in said:
            if quorate is not None:
                yield min(last + 1, at), None, None
            quorate, members = False, 1
        elif "primary component" in said:
            quorate = "non-primary" not in said
        elif counted := _MEMBERS.search(said):
            members = int(counted[1])
        last = at
        if quorate is not None:
            yield at, quorate, members
