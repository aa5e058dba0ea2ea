"""The runs of a runbook's command carry the ID that the runbook gave to the command."""

from __future__ import annotations

from dataclasses import replace

from fabfile import ns
from pvefleet.cli.change import new_run_id
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.cli.fleet import Fleet
from pvefleet.core.command_ids import command_id, is_run_of_command
from pvefleet.transport.environment import Environment
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World

RUN = "20261121-032104-7f3a"


def child_of(parent: Fleet, own_id: str) -> Fleet:
    variables = ChildCommands(ns, command_id=own_id)._variables(parent)
    return replace(parent, environment=Environment(variables, False))


def test_every_run_of_a_command_has_its_own_id_and_the_mark_of_that_command_only() -> None:
    own_id, others = command_id(RUN, "5", 0), [command_id(RUN, "5", 1), command_id(RUN, "6", 0)]
    child = child_of(fleet_of(World(3)), own_id)

    runs = {new_run_id(child) for _ in range(3)}

    assert len(runs) > 1
    assert all(is_run_of_command(run, own_id) for run in runs)
    assert not any(is_run_of_command(run, other) for run in runs for other in others)


def test_a_command_without_an_id_does_not_inherit_the_id_of_its_parent() -> None:
    own_id = command_id(RUN, "5", 0)

    grandchild = child_of(child_of(fleet_of(World(3)), own_id), "")

    assert not is_run_of_command(new_run_id(grandchild), own_id)


def test_the_id_of_a_command_does_not_change_between_releases() -> None:
    assert command_id(RUN, "5", 0) == "aa2a8bea"
