"""The report of ``cluster.logs``: the messages of several nodes in chronological order."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from pvefleet.core.errors import ExitCode


@dataclass(frozen=True, slots=True)
class LogLine:
    """One message.

    Attributes:
        when: seconds since the epoch, corrected from the node's clock to the local clock.
        node: the node's name in hosts.toml.
        program: the program that logged the message.
        priority: 0 (emergency) to 7 (debug); None if the message has none.
        message: the text.
    """

    when: float
    node: str
    program: str
    priority: int | None
    message: str


@dataclass(frozen=True, slots=True)
class LogSource:
    """The result of reading one node's journal.

    Attributes:
        node: the node's name.
        lines: the number of messages from this node.
        cut: whether the node had more messages than were requested.
        clock_offset_seconds: the offset by which timestamps were corrected; None if the node was not read.
        error: why the node was not read; empty if it was.
        told: with ``--follow``, whether the previous report had the same value of *error* for this node.
    """

    node: str
    lines: int
    cut: bool
    clock_offset_seconds: float | None
    error: str
    told: bool = False


@dataclass(frozen=True, slots=True)
class LogsReport:
    """All messages, the oldest first.

    Attributes:
        units: the requested systemd units.
        since: the requested start time.
        lines: the messages.
        nodes: the result for each node.
        exit_code: 0, or 4 if a node was not read, or 11 if no node was read.
        chosen: whether ``--since``, ``--grep`` or ``--lines`` was given. If not, a terminal shows only the last lines.
        cluster: the cluster's name in hosts.toml; empty on a node.
        taken_at: when the journals were read, UTC ISO 8601; empty in recordings of older versions.
    """

    units: tuple[str, ...]
    since: str
    lines: Iterable[LogLine]
    nodes: tuple[LogSource, ...]
    exit_code: ExitCode
    chosen: bool = True
    cluster: str = ""
    taken_at: str = ""
