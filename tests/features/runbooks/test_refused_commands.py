"""Without a terminal, a runbook plans a refused command again to learn whether only its confirmation is missing."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from fabfile import ns
from pvefleet.cli.change import ChangeOptions
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.engine.journal import awaiting
from pvefleet.engine.state_machine import Phase
from pvefleet.features.runbooks.execution import StepOutcome
from pvefleet.features.runbooks.execution_io_command import ClusterIO
from pvefleet.transport.environment import Environment

FAILED = "fab guest.failover pve02 failed with exit code 3; a new plan failed:"


@pytest.fixture
def run_refused_command(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(ChildCommands, "run", lambda *_: 3)
    inventory = SimpleNamespace(path="/missing/hosts.toml")
    fleet = SimpleNamespace(environment=Environment({}, False), cluster="lab", inventory=inventory)
    io = ClusterIO(
        fleet, ChildCommands(ns), SimpleNamespace(header=SimpleNamespace(id="run")), None, ChangeOptions(yes=True), ()
    )
    return lambda: io.run_command(SimpleNamespace(id="1", pvefleet=(("guest.failover", "pve02"),)), 0, "")


@pytest.mark.parametrize(
    ("plan", "expected"),
    [
        ({"exit_code": 0, "refusals": []}, StepOutcome(Phase.PAUSED, awaiting("pve02"))),
        ({"exit_code": 3, "refusals": ["OUT-W-0002:pve01"]}, StepOutcome(Phase.REFUSED, f"{FAILED} OUT-W-0002:pve01")),
    ],
)
def test_the_step_pauses_or_names_the_refusals_of_the_plan(plan, expected, run_refused_command, monkeypatch) -> None:
    monkeypatch.setattr(ChildCommands, "run_json", lambda *_: {"confirmation": "pve02", **plan})

    assert run_refused_command() == expected


@pytest.mark.slow
def test_the_step_names_the_error_of_a_plan_that_prints_no_document(run_refused_command) -> None:
    assert run_refused_command() == StepOutcome(Phase.REFUSED, f"{FAILED} /missing/hosts.toml: no such file")
