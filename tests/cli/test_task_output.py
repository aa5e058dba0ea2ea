"""A task passes its output settings on to everything that it prints."""

from __future__ import annotations

from pathlib import Path

import pytest
from invoke import Config
from invoke.exceptions import Exit

from fabfile import ns
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.cli.context import FleetContext
from pvefleet.cli.fleet import Fleet
from tests.support.in_memory.stage import Stage
from tests.support.staged_fleet import fleet_for_stage


@pytest.fixture
def fleet(tmp_path: Path) -> Fleet:
    stage = Stage(tmp_path / "stage")
    stage.world.vm(130, "pve02", "memory: 128\n")
    return fleet_for_stage(stage, tmp_path / "state")


def start_guest(fleet: Fleet, *options: str) -> None:
    commands = ChildCommands(ns)
    context = FleetContext(Config(lazy=True), fleet, commands)
    ns["guest.start"](context, **commands.parse(("guest.start", "130", *options)))


def test_wide_applies_to_the_plan_before_the_prompt(fleet: Fleet, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(Exit):
        start_guest(fleet, "-o", "wide")

    assert "(timeout " in capsys.readouterr().err


def test_command_that_a_runbook_starts_prints_no_next_line(fleet: Fleet, capsys: pytest.CaptureFixture[str]) -> None:
    fleet.environment.variables.update(ChildCommands(ns)._variables(fleet))

    start_guest(fleet, "--plan")

    assert capsys.readouterr().out.splitlines()[-1].startswith("hint: ")
