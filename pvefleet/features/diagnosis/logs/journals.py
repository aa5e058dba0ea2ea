"""Parse the system journals of several nodes and merge them by corrected time. This needs neither quorum nor pmxcfs."""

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
from pvefleet.features.diagnosis.logs.report import LogLine, LogSource, LogsReport

_NO_MATCH = 1
"""The exit status of ``journalctl -g`` if nothing matches. A real error also prints to standard error."""
_BLOCK = 1000


@dataclass(frozen=True, slots=True)
class LogQuery:
    """Selects the newest *lines* messages of each node, *since* a time in systemd's syntax, such as ``-1h``.

    *chosen* is True if the operator specified how much to show. It does not affect what is read.
    """

    units: tuple[str, ...]
    since: str
    grep: str
    lines: int
    chosen: bool = field(default=True, compare=False)

    def arguments(self) -> tuple[str, ...]:
        """Return the arguments for ``journalctl``. One extra message is requested, to detect that there are more.

        With a pattern, reverse order is requested explicitly, because only some systemd releases imply it.
        """
        units = tuple(part for unit in self.units for part in ("-u", unit))
        pattern = ("-r", "-g", self.grep) if self.grep else ()
        return (*units, "--since", self.since, "-n", str(self.lines + 1), *pattern)


class Message(NamedTuple):
    """A log message. It is a tuple, so that it can be stored as JSON."""

    realtime: int
    """Microseconds since the epoch, by the node's clock."""
    program: str
    priority: int | None
    text: str


class NodeLog:
    """The messages of one node, oldest first. They are stored compressed, because there may be 100,000 of them.

    *offset* is the node's clock minus the local clock, in seconds.
    """

    def __init__(self, messages: Iterable[Message], offset: float, *, newest_first: bool = False) -> None:
        self.offset = offset
        self.count = 0
        self._blocks: list[bytes] = []
        remaining = iter(messages)
        while block := list(islice(remaining, _BLOCK)):
            self.count += len(block)
            self._blocks.append(zlib.compress(json.dumps(block[::-1] if newest_first else block).encode(), 1))
        if newest_first:
            self._blocks.reverse()

    def __iter__(self) -> Iterator[Message]:
        for block in self._blocks:
            yield from starmap(Message, json.loads(zlib.decompress(block)))


@dataclass(frozen=True, slots=True)
class LogAnswer:
    """A node's unparsed response.

    Attributes:
        output: the standard output of journalctl, positioned at its start.
        stderr: the standard error of journalctl.
        sent, received: the local time before and after the request, in seconds since the epoch.
    """

    exit: int
    output: IO[bytes]
    stderr: bytes
    sent: float
    received: float
    newest_first: bool = False

    @property
    def fingerprint(self) -> ClusterFingerprint:
        """The fingerprint of the node's cluster, based on its authkey."""
        _, _, authkey = self.output.readline().decode("ascii", "replace").partition(" ")
        self.output.seek(0)
        return ClusterFingerprint(authkey.strip())


@dataclass(frozen=True, slots=True)
class LogPoll:
    """The responses of all nodes to one poll. In older recordings, *cluster* and *taken_at* are empty."""

    answers: Sequence[Outcome[LogAnswer]]
    cluster: str = ""
    taken_at: str = ""


def parse_log_answer(outcome: Outcome[LogAnswer]) -> Outcome[NodeLog]:
    """Parse a node's messages. The outcome is an error if the node was unreachable or journalctl or parsing failed."""
    answer = outcome.value
    if answer is None:
        return Outcome(outcome.node, None, outcome.error, outcome.seconds, outcome.via)
    stderr = answer.stderr.decode("utf-8", "replace").strip()
    log, error = None, None
    with answer.output as output:
        lines = (line.decode("utf-8", "replace") for line in output)
        if answer.exit != 0 and (answer.exit != _NO_MATCH or stderr):
            reason = stderr or f"exit status {answer.exit}"
            error = NodeError(outcome.node, f"journalctl failed on {outcome.node}: {reason}")
        else:
            try:
                # The script reads the clock first, so that time is closer to the request than to the response.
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
    """The newest messages of each node in chronological order. They are decompressed during iteration."""

    def __init__(self, logs: Sequence[tuple[str, NodeLog]], max_lines: int) -> None:
        self._logs = logs
        self._max_lines = max_lines

    def __iter__(self) -> Iterator[LogLine]:
        return merge(*(self._lines(node, log) for node, log in self._logs), key=attrgetter("when"))

    def _lines(self, node: str, log: NodeLog) -> Iterator[LogLine]:
        # Do not correct an offset within the measurement error: the node's own timestamps then give a better order.
        shift = log.offset if abs(log.offset) > 0.5 else 0.0
        for realtime, program, priority, text in islice(log, max(0, log.count - self._max_lines), None):
            yield LogLine(round(realtime / 1e6 - shift, 6), node, program, priority, text)


def logs_report(
    query: LogQuery, outcomes: Sequence[Outcome[NodeLog]], *, cluster: str = "", taken_at: str = ""
) -> LogsReport:
    """Build a report with the messages of all nodes in chronological order."""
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
