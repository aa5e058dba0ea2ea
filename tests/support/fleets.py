"""Build a fleet, as the command line does, from the nodes of a cluster model."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime

from pvefleet.cli.fleet import Fleet
from pvefleet.core.inventory import Endpoint, NodeEntry, Policy
from pvefleet.core.node import CommandResult
from pvefleet.features.membership.preflight_records import Participant
from pvefleet.transport.environment import Environment
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World, WorldConnection
from tests.support.network import Network


class WorldEnvironment(Environment):
    """A workstation whose clock agrees with the fixed clock of the nodes, so that no result depends on the date."""

    def finds_program(self, name: str) -> bool:
        return True

    def clock(self) -> float:
        return NOW

    def timestamp(self) -> str:
        return f"{datetime.fromtimestamp(NOW, UTC):%Y-%m-%dT%H:%M:%SZ}"


@dataclass
class NetworkedNode(WorldConnection):
    """A node that answers the facts script from the cluster model, and connectivity tests from *network*."""

    network: Network = field(default_factory=Network)

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Answer the facts script, the connectivity test program, or a login test."""
        if argv == ("true",):
            return CommandResult(0, b"", b"")
        if argv[0] != "python3":
            return WorldConnection.run(self, argv, timeout=timeout, stdin=stdin)
        request = json.loads(argv[-1])
        names = {request["me"]: self.name} | {peer["at"]: peer["name"] for peer in request["peers"]}
        participants = [Participant(names[index], names[index], "", (), member=False) for index in sorted(names)]
        return CommandResult(0, json.dumps(self.network.answer(self.name, participants, request)).encode(), b"")


def fleet_of(world: World, *targets: str, network: Network | None = None) -> Fleet:
    """Return the fleet of *world* with *targets* selected as by ``-H``. Without *targets*, all nodes are selected."""
    entries = tuple(
        NodeEntry(
            name,
            name,
            world.name,
            Endpoint("127.0.0.1", 1),
            links=tuple((link, f"10.{77 + link}.0.{world[name].nodeid}") for link in range(world.links)),
        )
        for name in world.listed
    )
    chosen = tuple(entry for entry in entries if entry.name in targets) or entries

    def open_nodes(selected: Sequence[NodeEntry]) -> tuple[NetworkedNode, ...]:
        return tuple(NetworkedNode(world, entry.name, network=network or Network()) for entry in selected)

    environment, policy = WorldEnvironment({}, False), Policy()
    return Fleet(
        environment, world.name, chosen, entries, open_nodes(entries), policy, named=bool(targets), _open=open_nodes
    )
