"""Simulated nodes that answer journal queries, and a fleet of such nodes."""

from __future__ import annotations

import gzip
import json
from dataclasses import dataclass, field

from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import Unreachable, UnreachableReason
from pvefleet.core.inventory import Endpoint, NodeEntry, Policy
from pvefleet.core.node import CommandResult, Node
from pvefleet.features.diagnosis.logs.command import parse_query
from pvefleet.features.diagnosis.logs.journals import LogQuery
from pvefleet.transport.environment import Environment

NOW = 1_795_000_000.0


def journal_answer(*rows: str, at: float = NOW, key: str = "") -> CommandResult:
    """Return a node's compressed answer: its time and its cluster's key digest, followed by the journal rows."""
    return CommandResult(0, gzip.compress("\n".join([f"{at:.6f} {key}", *rows, ""]).encode(), 1), b"")


def journal_row(at: float, text: str) -> str:
    return json.dumps({"__REALTIME_TIMESTAMP": str(round(at * 1e6)), "MESSAGE": text, "_PID": "1"})


@dataclass
class JournalNode:
    """A node with a journal, whose clock is ahead by *off* seconds.

    With *turns*, its ``journalctl -g`` prints the matches in reverse order.
    """

    name: str
    off: float = 0.0
    messages: list[tuple[float, str]] = field(default_factory=list)
    result: CommandResult | None = None
    dead: bool = False
    turns: bool = True
    via: str = ""
    asked: list[tuple[str, ...]] = field(default_factory=list)

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        self.asked.append(argv)
        if self.dead:
            raise Unreachable(self.name, f"{self.name}: no answer", reason=UnreachableReason.TIMEOUT)
        if self.result is not None:
            return self.result
        since = argv[argv.index("--since") + 1]
        earliest = float(since[1:]) if since.startswith("@") else 0.0
        rows = [journal_row(at + self.off, text) for at, text in self.messages if at + self.off >= earliest]
        rows = rows[-int(argv[argv.index("-n") + 1]) :]
        if "-r" in argv or ("-g" in argv and self.turns):
            rows.reverse()
        return journal_answer(*rows, at=NOW + self.off)

    def close(self) -> None:
        """Do nothing, because no connection is open."""


class FixedClock(Environment):
    """An environment with a fixed clock, in which a pause returns immediately."""

    def clock(self) -> float:
        return NOW

    def pause(self, seconds: float) -> None:
        """Do not wait."""


def make_log_fleet(*nodes: Node) -> Fleet:
    entries = tuple(NodeEntry(node.name, node.name, "lab", Endpoint("192.0.2.1", 22)) for node in nodes)
    return Fleet(FixedClock({}, False), "lab", entries, entries, nodes, Policy())


def make_log_query(lines: int = 100, grep: str = "") -> LogQuery:
    return parse_query(unit="", since="1h", grep=grep, lines=str(lines))
