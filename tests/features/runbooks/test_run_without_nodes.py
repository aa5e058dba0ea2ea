"""A runbook that was filled in while its nodes did not respond does not run after these nodes have returned."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

import fabfile
from pvefleet.cli.change import ChangeOptions
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import Refused, UnreachableReason
from pvefleet.features.runbooks.list_show_print_command import RunbookContext, load_runbook_context
from pvefleet.features.runbooks.run_command import start_run
from tests.support.fleets import NetworkedNode, WorldEnvironment, fleet_of
from tests.support.in_memory.world import World


@pytest.fixture
def world() -> World:
    """Return a cluster in which pve02 runs a guest, and pve01 and pve03 do not respond to polls."""
    world = World(3)
    world.vm(100, "pve02", "memory: 64\n", status="running")
    world["pve01"].unreachable = world["pve03"].unreachable = UnreachableReason.TIMEOUT
    return world


@pytest.fixture
def fleet(world: World, tmp_path: Path) -> Fleet:
    variables = {"PVEFLEET_HOSTS": str(tmp_path / "hosts.toml"), "PVEFLEET_STATE": str(tmp_path / "state")}
    nodes = tuple(NetworkedNode(world, name) for name in world.listed)
    return replace(fleet_of(world), environment=WorldEnvironment(variables, False), nodes=nodes)


def assert_refused(fleet: Fleet, context: RunbookContext) -> None:
    with pytest.raises(Refused, match="its nodes did not respond when it was filled in"):
        start_run(fleet, ChildCommands(fabfile.ns), context, ChangeOptions(yes=True))


def test_runbook_without_first_conditions_is_refused_if_nodes_respond_after_it_was_filled_in(world, fleet) -> None:
    world.kill("pve02")
    context = load_runbook_context(fleet, "power-loss", (), "en")
    world["pve01"].unreachable = world["pve03"].unreachable = None

    assert_refused(fleet, context)


def test_lost_node_is_refused_if_only_its_first_conditions_reach_a_node(world, fleet) -> None:
    world.kill("pve02")
    context = load_runbook_context(fleet, "lost-node", ("node=pve02",), "en")
    world["pve01"].unreachable = world["pve03"].unreachable = None

    assert_refused(fleet, context)


def test_lost_node_is_refused_if_only_the_failed_node_responded_when_it_was_filled_in(world, fleet) -> None:
    world["pve02"].partition = 1
    context = load_runbook_context(fleet, "lost-node", ("node=pve02",), "en")
    world["pve01"].unreachable = world["pve03"].unreachable = None
    world.kill("pve02")

    assert_refused(fleet, context)
