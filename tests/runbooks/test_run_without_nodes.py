"""A runbook that was filled in while no node responded does not run on nodes that have returned since."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

import fabfile
from pvefleet.app.change import ChangeOptions
from pvefleet.app.child_commands import ChildCommands
from pvefleet.core.errors import Refused, UnreachableReason
from pvefleet.core.node import CommandResult
from pvefleet.runbooks.list_show_print_command import load_runbook_context
from pvefleet.runbooks.run_command import start_run
from tests.support.fleets import NetworkedNode, WorldEnvironment, fleet_of
from tests.support.guest_world import GuestWorld


class AgreeingNode(NetworkedNode):
    """A node on which every condition of a runbook is met."""

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        if "corosync-quorumtool" in argv[-1]:
            return CommandResult(0, b"", b"")
        return super().run(argv, timeout=timeout, stdin=stdin)


def test_lost_node_is_refused_if_the_nodes_respond_only_after_it_was_filled_in(tmp_path: Path) -> None:
    world = GuestWorld(3)
    world.vm(100, "pve02", "memory: 64\n", status="running")
    world.kill("pve02")
    variables = {"PVEFLEET_HOSTS": str(tmp_path / "hosts.toml"), "PVEFLEET_STATE": str(tmp_path / "state")}
    nodes = tuple(AgreeingNode(world, name) for name in world.listed)
    fleet = replace(fleet_of(world), environment=WorldEnvironment(variables, False), nodes=nodes)
    world["pve01"].unreachable = world["pve03"].unreachable = UnreachableReason.TIMEOUT
    context = load_runbook_context(fleet, "lost-node", ("node=pve02",), "en")
    world["pve01"].unreachable = world["pve03"].unreachable = None

    with pytest.raises(Refused, match="no node responded when it was filled in"):
        start_run(fleet, ChildCommands(fabfile.ns), context, ChangeOptions(yes=True))
