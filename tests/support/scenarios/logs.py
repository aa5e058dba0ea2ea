"""Setup and helpers that tests/diagnosis/logs/test_logs.py shares with other tests."""

from __future__ import annotations

import gzip
import json
from dataclasses import dataclass, field

from pvefleet.core.errors import Unreachable, UnreachableReason
from pvefleet.core.inventory import Endpoint, NodeEntry, Policy
from pvefleet.core.node import CommandResult, Node
from pvefleet.diagnosis.logs.command import parse_query
from pvefleet.diagnosis.logs.journals import LogQuery
from pvefleet.fleet.environment import Environment
from pvefleet.fleet.fleet import Fleet

NOW = 1_795_000_000.0


def said(*rows: str, at: float = NOW, key: str = "") -> CommandResult:
    """What a node answers, packed: its time and its cluster's key, then its messages."""
    return CommandResult(0, gzip.compress("\n".join([f"{at:.6f} {key}", *rows, ""]).encode(), 1), b"")


def row(at: float, text: str) -> str:
    return json.dumps({"__REALTIME_TIMESTAMP": str(round(at * 1e6)), "MESSAGE": text, "_PID": "1"})


@dataclass
class Journal:
    """A node with a journal, and a clock that is off by *off* seconds. Its journalctl may turn what it finds round."""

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
        least = float(since[1:]) if since.startswith("@") else 0.0
        rows = [row(at + self.off, text) for at, text in self.messages if at + self.off >= least]
        rows = rows[-int(argv[argv.index("-n") + 1]) :]
        if "-r" in argv or ("-g" in argv and self.turns):
            rows.reverse()
        return said(*rows, at=NOW + self.off)

    def close(self) -> None:
        """Nothing is open."""


class Clock(Environment):
    """Time stands still, and a pause is an interrupt once the test has seen enough."""

    def clock(self) -> float:
        return NOW

    def pause(self, seconds: float) -> None:
        """Do not wait."""


def fleet(*nodes: Node) -> Fleet:
    entries = tuple(NodeEntry(node.name, node.name, "lab", Endpoint("192.0.2.1", 22)) for node in nodes)
    return Fleet(Clock({}, False), "lab", entries, entries, nodes, Policy())


def asked(lines: int = 100, grep: str = "") -> LogQuery:
    return parse_query(unit="", since="1h", grep=grep, lines=str(lines))
