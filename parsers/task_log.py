"""``/var/log/pve/tasks/X/UPID:…``: the output and result of a task. Needs no daemon.

The last line of a finished task is ``TASK OK``, ``TASK WARNINGS: n`` or ``TASK ERROR: reason``. A killed task has no
such line, so its absence does not show that the task is still running. Use ``task_index`` to find out.

Schema::

    {"lines": [string], "ended": boolean, "status": string or null}
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers._shape import Info, jc_parser
from parsers._source import Source

NAME = "task_log"
info = Info("task log file parser", ("file",), ("cat /var/log/pve/tasks/0/UPID:…",))

_END = re.compile(r"TASK (?:(?P<ok>OK)|(?P<warnings>WARNINGS: [0-9]+)|ERROR: ?(?P<error>.*))")
_READER = re.compile(r"(?:awk|cat|head|sed|tail|timeout): ")


@dataclass(frozen=True, slots=True)
class TaskLog:
    """The log of one task.

    Attributes:
        lines: the task's output, without the final status line.
        ended: whether the log has a final status line.
        status: ``OK``, ``WARNINGS: 2`` or the error, as in the task index; None without a final status line.
    """

    lines: tuple[str, ...]
    ended: bool
    status: str | None


def read(text: str) -> TaskLog:
    """Read a task's log, which is empty if the task has not printed anything yet.

    Raises:
        ParseError: the only line is the error message of the command that was to read the file.
    """
    source = Source(NAME, text)
    lines = source.lines
    if len(lines) == 1 and _READER.match(lines[0]):
        raise source.error("got an error message instead of the file contents", 1)
    # An error may span several lines, so search backwards for the last line that looks like a status line.
    for number in range(len(lines), 0, -1):
        match = _END.fullmatch(lines[number - 1])
        if match is not None and (match["error"] is not None or number == len(lines)):
            error = "\n".join([match["error"] or "", *lines[number:]])
            return TaskLog(tuple(lines[: number - 1]), True, match["ok"] or match["warnings"] or error)
    return TaskLog(tuple(lines), False, None)


parse = jc_parser(read)
