"""Tests for running a change from the command line: the plan's next command, the prompt and refusal messages."""

from __future__ import annotations

import io
import sys
from pathlib import Path

import pytest

from pvefleet.cli.change import ChangeOptions, run_change
from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import Refused
from pvefleet.engine.reports.runs import PlanReport
from pvefleet.features.corosync.expected_votes.procedure import RestoreExpectedVotes
from pvefleet.features.corosync.restart_corosync import RestartCorosync
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.staged_fleet import fleet_for_stage


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return Stage(tmp_path / "stage", World(3))


@pytest.fixture
def fleet(stage: Stage, tmp_path: Path) -> Fleet:
    return fleet_for_stage(stage, tmp_path / "state")


@pytest.mark.parametrize(
    ("typed", "command"),
    [
        (["/usr/bin/fab", "cluster.restart-corosync", "--plan"], "fab cluster.restart-corosync"),
        (["/usr/bin/fab", "--dry-run", "cluster.restart-corosync"], "fab cluster.restart-corosync"),
        (["fab", "-H", "a b", "x.y", "--plan"], "fab -H 'a b' x.y"),
        (["fab", "snapshot.prune", "@all"], "fab snapshot.prune @all --apply"),
    ],
)
def test_plan_report_names_the_command_that_applies_the_change(
    fleet: Fleet, monkeypatch: pytest.MonkeyPatch, typed: list[str], command: str
) -> None:
    monkeypatch.setattr(sys, "argv", typed)

    report = run_change(fleet, RestartCorosync(), ChangeOptions(plan=True))

    assert isinstance(report, PlanReport)
    assert (report.summary, report.next_command) == ("restart corosync on 3 nodes", command)


def test_confirmation_prompt_names_the_action_the_node_and_the_cluster(
    stage: Stage, fleet: Fleet, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    object.__setattr__(fleet.environment, "interactive", True)
    monkeypatch.setattr(sys, "stdin", io.StringIO("n\n"))

    with pytest.raises(Refused, match="canceled at the prompt"):
        run_change(fleet, RestartCorosync(("pve02",)), ChangeOptions())

    stderr = capsys.readouterr().err
    assert stderr.startswith("Plan for lab: restart corosync on pve02, all pre-checks passed\n")
    assert stderr.endswith("\nRestart corosync on pve02 (lab)? [y/N] ")
    assert stage.commands_run == []


def test_refused_change_states_the_reason_and_suggests_a_diagnostic_command(
    stage: Stage, fleet: Fleet, capsys: pytest.CaptureFixture[str]
) -> None:
    stage.world.cut.add(("pve02", 1))

    with pytest.raises(Refused) as caught:
        run_change(fleet, RestartCorosync(), ChangeOptions(yes=True))

    reason = "restart corosync on pve01: corosync link 1 from pve01 to pve02 is down"
    assert caught.value.message == f"refused, no changes were made: {reason}"
    assert caught.value.hint == "fab cluster.status"
    assert capsys.readouterr().err == "", "the error is the only statement of the refusal"


def test_change_with_nothing_to_do_succeeds_without_a_prompt(fleet: Fleet) -> None:
    report = run_change(fleet, RestoreExpectedVotes(), ChangeOptions())

    assert isinstance(report, PlanReport)
    assert (report.steps, report.exit_code) == ((), 0)
    assert report.idle == "expected votes already equal the total of all nodes"


def test_refusal_by_a_finding_states_its_message_once(
    stage: Stage, fleet: Fleet, capsys: pytest.CaptureFixture[str]
) -> None:
    stage.world.kill("pve02")
    plan = run_change(fleet, RestartCorosync(), ChangeOptions(plan=True))
    assert isinstance(plan, PlanReport)
    finding = plan.blocking_findings[0]

    with pytest.raises(Refused) as shown:
        run_change(fleet, RestartCorosync(), ChangeOptions(yes=True))
    screen = " ".join(f"{capsys.readouterr().err} {shown.value.message}".split())
    with pytest.raises(Refused) as scripted:
        run_change(fleet, RestartCorosync(), ChangeOptions(yes=True, as_json=True))

    assert (screen.count(finding.message), screen.count("refused")) == (1, 1)
    assert f"blocked by {finding.code}" in shown.value.message
    assert finding.message in scripted.value.message


@pytest.mark.parametrize("as_json", [False, True])
def test_impact_of_a_change_is_printed_directly_above_the_confirmation_prompt(
    fleet: Fleet, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], as_json: bool
) -> None:
    object.__setattr__(fleet.environment, "interactive", True)
    monkeypatch.setattr(sys, "stdin", io.StringIO("n\n"))
    monkeypatch.setattr(RestartCorosync, "impact", lambda *_: ("VM 100 is stopped.",))

    with pytest.raises(Refused):
        run_change(fleet, RestartCorosync(("pve02",)), ChangeOptions(as_json=as_json))

    assert capsys.readouterr().err.endswith("Impact: VM 100 is stopped.\nRestart corosync on pve02 (lab)? [y/N] ")
