"""Journals of many nodes: read on each, merged by corrected time. Needs neither quorum nor pmxcfs."""

from __future__ import annotations

import json
import zlib
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from heapq import merge
from itertools import islice, starmap
from operator import attrgetter
from typing import IO, NamedTuple

from parsers import journal_json
from parsers.errors import ParseError
from parsers.journal_json import JournalEntry
from pvefleet.core.errors import ExitCode, NodeError
from pvefleet.core.fingerprint import ClusterFingerprint
from pvefleet.core.node import Outcome
from pvefleet.logs.report import LogLine, LogSource, LogsReport

_NO_MATCH = 1
"""So journalctl -g ends where nothing matches; its errors have a text on standard error."""
_BLOCK = 1000


@dataclass(frozen=True, slots=True)
class Query:
    """What is looked for: the newest *lines* of each node, *since* a time as systemd writes it, such as ``-1h``.

    *chosen*: has somebody said how much they want to see? It changes nothing of what is read.
    """

    units: tuple[str, ...]
    since: str
    grep: str
    lines: int
    chosen: bool = field(default=True, compare=False)

    def arguments(self) -> tuple[str, ...]:
        """Return the arguments of ``journalctl``; one message more is asked for, to tell that there are more.

        With a pattern the newest come first in any case: only some releases turn them round by themselves.
        """
        units = tuple(part for unit in self.units for part in ("-u", unit))
        pattern = ("-r", "-g", self.grep) if self.grep else ()
        return (*units, "--since", self.since, "-n", str(self.lines + 1), *pattern)


class Message(NamedTuple):
    """One message as it is kept: a tuple, which JSON has a form for."""

    realtime: int
    """By the node's clock, in microseconds since the epoch."""
    program: str
    priority: int | None
    text: str


class NodeLog:
    """What one node's journal gave, the oldest message first; packed, as there may be a hundred thousand of them.

    *offset* is the node's clock minus ours, in seconds.
    """

    def __init__(self, messages: Iterable[Message], offset: float, *, newest_first: bool = False) -> None:
        self.offset = offset
        self.count = 0
        self._blocks: list[bytes] = []
        rest = iter(messages)
        while block := list(islice(rest, _BLOCK)):
            self.count += len(block)
            self._blocks.append(zlib.compress(json.dumps(block[::-1] if newest_first else block).encode(), 1))
        if newest_first:
            self._blocks.reverse()

    def __iter__(self) -> Iterator[Message]:
        for block in self._blocks:
            yield from starmap(Message, json.loads(zlib.decompress(block)))


@dataclass(frozen=True, slots=True)
class LogAnswer:
    """What a node answered, undigested.

    Attributes:
        output: what journalctl printed, open at its beginning.
        complaint: what it said on standard error.
        sent, received: our own clock around it, in seconds since the epoch.
    """

    exit: int
    output: IO[bytes]
    complaint: bytes
    sent: float
    received: float
    newest_first: bool = False

    @property
    def fingerprint(self) -> ClusterFingerprint:
        """Which cluster the node is in, by its authkey."""
        _, _, authkey = self.output.readline().decode("ascii", "replace").partition(" ")
        self.output.seek(0)
        return ClusterFingerprint(authkey.strip())


@dataclass(frozen=True, slots=True)
class LogLook:
    """What the nodes answered at one time; of which cluster, and when, an older recording does not know."""

    answers: Sequence[Outcome[LogAnswer]]
    cluster: str = ""
    taken_at: str = ""


def understood(outcome: Outcome[LogAnswer]) -> Outcome[NodeLog]:
    """Return a node's messages, or why there are none: not reached, journalctl failed, output not understood."""
    answer = outcome.value
    if answer is None:
        return Outcome(outcome.node, None, outcome.error, outcome.seconds, outcome.via)
    said = answer.complaint.decode("utf-8", "replace").strip()
    log, error = None, None
    with answer.output as output:
        lines = (line.decode("utf-8", "replace") for line in output)
        if answer.exit != 0 and (answer.exit != _NO_MATCH or said):
            why = said or f"exit status {answer.exit}"
            error = NodeError(outcome.node, f"journalctl failed on {outcome.node}: {why}")
        else:
            try:
                # The script has hardly begun when it reads the clock: the way there is the smaller part of the doubt.
                offset = float(next(lines, "").split()[0]) - min(answer.sent + 0.05, answer.received)
                messages = map(_message, journal_json.read_lines(lines))
                log = NodeLog(messages, offset, newest_first=answer.newest_first)
            except (ParseError, ValueError, IndexError) as problem:
                error = NodeError(outcome.node, f"cannot parse the journalctl output of {outcome.node}: {problem}")
                error.exit_code = ExitCode.NOT_UNDERSTOOD
    return Outcome(outcome.node, log, error, outcome.seconds, outcome.via)


def _message(entry: JournalEntry) -> Message:
    program = entry.identifier or entry.unit.removesuffix(".service")
    return Message(entry.realtime, program, entry.priority, entry.message)


class _Merged:
    """The newest messages of each node in the order in which they happened, unpacked while one goes through them."""

    def __init__(self, logs: Sequence[tuple[str, NodeLog]], most: int) -> None:
        self._logs = logs
        self._most = most

    def __iter__(self) -> Iterator[LogLine]:
        return merge(*(self._lines(node, log) for node, log in self._logs), key=attrgetter("when"))

    def _lines(self, node: str, log: NodeLog) -> Iterator[LogLine]:
        # A clock that is right within the measurement's doubt is left alone: its own order is the better one.
        shift = log.offset if abs(log.offset) > 0.5 else 0.0
        for realtime, program, priority, text in islice(log, max(0, log.count - self._most), None):
            yield LogLine(round(realtime / 1e6 - shift, 6), node, program, priority, text)


def logs_report(
    query: Query, outcomes: Sequence[Outcome[NodeLog]], *, cluster: str = "", taken_at: str = ""
) -> LogsReport:
    """Return the messages of all nodes in the order in which they happened."""
    sources = []
    for outcome in outcomes:
        log = outcome.value
        sources.append(
            LogSource(
                node=outcome.node,
                lines=min(log.count, query.lines) if log else 0,
                cut=bool(log and log.count > query.lines),
                clock_offset_seconds=round(log.offset, 3) if log else None,
                error=outcome.error.message if outcome.error else "",
            )
        )
    missing = sum(1 for source in sources if source.error)
    code = ExitCode.NO_NODE_READ if missing == len(sources) else ExitCode.WARNING if missing else ExitCode.OK
    lines = _Merged([(outcome.node, outcome.value) for outcome in outcomes if outcome.value], query.lines)
    return LogsReport(
        query.units,
        query.since,
        lines,
        tuple(sources),
        code,
        chosen=query.chosen,
        cluster=cluster,
        taken_at=taken_at,
    )
