"""A model of the network between in-memory nodes. It answers the program that probes every pair of nodes."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, TypeVar

from pvefleet.core.errors import NodeError, Unreachable, UnreachableReason
from pvefleet.core.node import CommandResult, Outcome
from pvefleet.features.membership import connectivity
from pvefleet.features.membership.preflight_records import Pairs, Participant

T = TypeVar("T")
NOW = 1_795_000_000.0

Route = tuple[str, str, int]
"""The source node, the destination node and the corosync link number."""


@dataclass
class Network:
    """The faults of a network. By default, all traffic gets through."""

    closed: set[tuple[str, int]] = field(default_factory=set)
    """The node and TCP port of each port that refuses connections."""
    lost: set[Route] = field(default_factory=set)
    """The routes on which corosync's datagrams are lost."""
    no_ping_reply: set[Route] = field(default_factory=set)
    """The routes on which ping gets no reply."""
    small_mtu: set[Route] = field(default_factory=set)
    """The routes on which packets of the full MTU are dropped."""
    lossy: set[Route] = field(default_factory=set)
    """The routes on which two of seven pings get no reply."""
    latency: dict[Route, float] = field(default_factory=dict)
    names: dict[tuple[str, str], list[str]] = field(default_factory=dict)
    """The addresses to which a host name resolves, by resolving node and host name."""
    late: dict[str, float] = field(default_factory=dict)
    """The seconds by which each node starts its probes after the other nodes."""
    broken: dict[str, CommandResult] = field(default_factory=dict)
    """The result of the probe program on each node on which it fails."""
    gone: set[str] = field(default_factory=set)

    def probe_all_pairs(self, participants: Sequence[Participant]) -> Pairs:
        """Probe all pairs of *participants* with the product's code."""
        clock = {"now": NOW}

        def fan_out(work: Callable[[Any], T]) -> Sequence[Outcome[T]]:
            outcomes = []
            for participant in participants:
                clock["now"] = NOW + self.late.get(participant.name, 0.0)
                try:
                    outcomes.append(
                        Outcome(participant.name, work(_Node(self, participant.name, participants)), None, 0.1)
                    )
                except NodeError as error:
                    outcomes.append(Outcome(participant.name, None, error, 0.1))
            return outcomes

        return connectivity.probe_all_pairs(participants, fan_out, nonce="00ff", clock=lambda: clock["now"])

    def answer(self, node_name: str, participants: Sequence[Participant], request: dict[str, Any]) -> dict[str, Any]:
        """Return the output of the probe program on node *node_name*."""
        node_names = {number: participant.name for number, participant in enumerate(participants)}
        routes = [
            (peer["at"], int(link)) for peer in request["peers"] for link in request["links"] if link in peer["links"]
        ]
        received = [
            [index, link]
            for index, link in routes
            if next(peer for peer in request["peers"] if peer["at"] == index)["listens"]
            and (node_names[index], node_name, link) not in self.lost
        ]
        return {
            "seconds": 9.0,
            "listened": request["listen"],
            "heard": received,
            "ports": [
                [peer["at"], port, (node_names[peer["at"]], port) not in self.closed]
                for peer in request["peers"]
                for port in request["ports"]
            ],
            "names": [
                [peer["at"], self.names.get((node_name, peer["name"]), [peer["links"]["0"]])]
                for peer in request["peers"]
            ],
            "pings": [[index, link, *self._ping((node_name, node_names[index], link))] for index, link in routes],
        }

    def _ping(self, route: Route) -> tuple[float | None, bool, int, int]:
        if route in self.no_ping_reply:
            return None, False, 0, 5
        return self.latency.get(route, 0.2), route not in self.small_mtu, 5, 7 if route in self.lossy else 5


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
        output = self.network.answer(self.name, self.participants, json.loads(argv[-1]))
        return CommandResult(0, json.dumps(output).encode(), b"")

    def close(self) -> None:
        """Do nothing, because no connection is open."""
