"""``/var/log/pve/tasks/active`` and ``…/index``: the tasks of one node, with their results. Needs no daemon.

``active`` has ``UPID 0`` for a running task and ``UPID 1 END STATUS`` for a finished task. ``index`` gets ``UPID END
STATUS`` a few seconds later. Empty input means that there are no tasks.

Schema::

    [{"upid": {"text": string, "node": string, "pid": integer, "pstart": integer, "starttime": integer, "type": string,
               "id": string, "user": string},
      "endtime": integer or null, "status": string or null}]
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass

from parsers._shape import Info, jc_parser
from parsers._source import Source

NAME = "task_index"
info = Info("task index file parser", ("file",), ("cat /var/log/pve/tasks/active", "cat /var/log/pve/tasks/index"))

_END = re.compile(r" (?:[0-9] )?(?P<end>[0-9A-Fa-f]{8}) (?P<status>\S.*)")
_RUNNING = re.compile(r"(?: [01])?")
_UPID = re.compile(
    r"UPID:(?P<node>[A-Za-z0-9][A-Za-z0-9.-]*):(?P<pid>[0-9A-Fa-f]{8}):(?P<pstart>[0-9A-Fa-f]{8,9})"
    r":(?P<start>[0-9A-Fa-f]{8}):(?P<type>[^:\s/]+):(?P<id>[^:\s/]*):(?P<user>[^:\s/]+):"
)


@dataclass(frozen=True, slots=True)
class Upid:
    """The ID of one task.

    Attributes:
        text: the complete UPID, ``UPID:node:…:``.
        node: the node on which the task runs.
        pid: the task's process ID.
        pstart: the start time of that process, in clock ticks since boot.
        starttime: the task's start time, in seconds since the epoch.
        type: the task type, such as ``qmstart`` or ``clusterjoin``.
        id: the object of the task, such as a VMID; may be empty.
        user: the user who started the task.
    """

    text: str
    node: str
    pid: int
    pstart: int
    starttime: int
    type: str
    id: str
    user: str


@dataclass(frozen=True, slots=True)
class Task:
    """One task.

    Attributes:
        upid: the task's ID, split into its fields.
        endtime: the end time, in seconds since the epoch; None while the task is running.
        status: ``OK``, ``WARNINGS: 2``, ``unexpected status`` (killed) or the error; None while the task is running.
    """

    upid: Upid
    endtime: int | None
    status: str | None

    @property
    def succeeded(self) -> bool:
        """Whether the task finished successfully, with or without warnings."""
        return self.status is not None and (self.status == "OK" or self.status.startswith("WARNINGS:"))


def read(text: str) -> tuple[Task, ...]:
    """Read the ``active`` or the ``index`` file, in the order of the file.

    Raises:
        ParseError: a line is not understood.
    """
    source = Source(NAME, text)
    if source.lines and not source.text.strip():
        raise source.error("the input has only blank lines")
    return tuple(_task(source, number, line) for number, line in enumerate(source.lines, 1))


def read_upid(text: str) -> Upid:
    """Read one UPID.

    Raises:
        ParseError: the text is not a UPID.
    """
    match = _UPID.fullmatch(text.strip())
    if match is None:
        raise Source(NAME, text).error("invalid task ID (UPID)")
    return _upid(match)


def in_start_order(listed: Iterable[Task]) -> tuple[Task, ...]:
    """Return each task of several files once, in the order in which the tasks started."""
    tasks: dict[str, Task] = {}
    for task in listed:
        # A task that has just ended can be in two files, and "active" may still list it as running.
        if task.endtime is not None or task.upid.text not in tasks:
            tasks[task.upid.text] = task
    return tuple(sorted(tasks.values(), key=lambda task: (task.upid.starttime, task.upid.pstart)))


def _task(source: Source, number: int, line: str) -> Task:
    match = _UPID.match(line)
    if match is None:
        raise source.error("unrecognized line in the task list", number)
    rest = line[match.end() :]
    if _RUNNING.fullmatch(rest):
        return Task(_upid(match), None, None)
    end = _END.fullmatch(rest)
    if end is None:
        raise source.error("the line describes neither a running nor a finished task", number)
    return Task(_upid(match), int(end["end"], 16), end["status"].rstrip())


def _upid(match: re.Match[str]) -> Upid:
    """Return the record of a match of :data:`_UPID`."""
    return Upid(
        text=match[0],
        node=match["node"],
        pid=int(match["pid"], 16),
        pstart=int(match["pstart"], 16),
        starttime=int(match["start"], 16),
        type=match["type"],
        id=match["id"],
        user=match["user"],
    )


parse = jc_parser(read)
