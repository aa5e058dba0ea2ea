"""What lies between the nodes of a world in memory: answers the program that asks every node about every other one."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, TypeVar

from pvefleet.cluster.preflight_report import Pairs, Participant
from pvefleet.core.errors import NodeError, Unreachable, UnreachableReason
from pvefleet.core.node import CommandResult, Outcome
from pvefleet.membership import connectivity

T = TypeVar("T")
NOW = 1_795_000_000.0

Way = tuple[str, str, int]
"""From a node to another over a link."""


@dataclass
class Network:
    """Everything gets through until told otherwise."""

    closed: set[tuple[str, int]] = field(default_factory=set)
    """Node and TCP port that take no connection."""
    lost: set[Way] = field(default_factory=set)
    """Where corosync's datagrams do not arrive."""
    mute: set[Way] = field(default_factory=set)
    """Where ping has no reply."""
    narrow: set[Way] = field(default_factory=set)
    """Where full packets do not pass."""
    lossy: set[Way] = field(default_factory=set)
    """Where two of seven pings have no reply."""
    latency: dict[Way, float] = field(default_factory=dict)
    names: dict[tuple[str, str], list[str]] = field(default_factory=dict)
    """What a name means on a node: node and name to addresses."""
    late: dict[str, float] = field(default_factory=dict)
    """Seconds by which a node begins after the others."""
    broken: dict[str, CommandResult] = field(default_factory=dict)
    """Nodes where the program fails, and how."""
    gone: set[str] = field(default_factory=set)

    def look(self, participants: Sequence[Participant]) -> Pairs:
        """Ask as the tool does."""
        clock = {"now": NOW}

        def fan_out(work: Callable[[Any], T]) -> Sequence[Outcome[T]]:
            outcomes = []
            for one in participants:
                clock["now"] = NOW + self.late.get(one.name, 0.0)
                try:
                    outcomes.append(Outcome(one.name, work(_Node(self, one.name, participants)), None, 0.1))
                except NodeError as error:
                    outcomes.append(Outcome(one.name, None, error, 0.1))
            return outcomes

        return connectivity.probe_all_pairs(participants, fan_out, nonce="00ff", clock=lambda: clock["now"])

    def answer(self, me: str, participants: Sequence[Participant], asked: dict[str, Any]) -> dict[str, Any]:
        """What the program says on the node *me*."""
        called = {number: one.name for number, one in enumerate(participants)}
        ways = [(peer["at"], int(link)) for peer in asked["peers"] for link in asked["links"] if link in peer["links"]]
        heard = [
            [at, link]
            for at, link in ways
            if next(peer for peer in asked["peers"] if peer["at"] == at)["listens"]
            and (called[at], me, link) not in self.lost
        ]
        return {
            "seconds": 9.0,
            "listened": asked["listen"],
            "heard": heard,
            "ports": [
                [peer["at"], port, (called[peer["at"]], port) not in self.closed]
                for peer in asked["peers"]
                for port in asked["ports"]
            ],
            "names": [
                [peer["at"], self.names.get((me, peer["name"]), [peer["links"]["0"]])] for peer in asked["peers"]
            ],
            "pings": [[at, link, *self._ping((me, called[at], link))] for at, link in ways],
        }

    def _ping(self, way: Way) -> tuple[float | None, bool, int, int]:
        if way in self.mute:
            return None, False, 0, 5
        return self.latency.get(way, 0.2), way not in self.narrow, 5, 7 if way in self.lossy else 5


@dataclass
class _Node:
    network: Network
    name: str
    participants: Sequence[Participant]
    via: str = ""

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        assert argv[:-1] == ("python3", "-I", "-S", "-")
        compile(stdin, "program", "exec")
        if self.name in self.network.gone:
            raise Unreachable(self.name, f"{self.name}: no answer", reason=UnreachableReason.TIMEOUT)
        if self.name in self.network.broken:
            return self.network.broken[self.name]
        said = self.network.answer(self.name, self.participants, json.loads(argv[-1]))
        return CommandResult(0, json.dumps(said).encode(), b"")

    def close(self) -> None:
        """Nothing is open."""
