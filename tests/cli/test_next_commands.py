"""Tests that the command in the last line of a refusal or of a stopped run works when it is pasted."""

from __future__ import annotations

import shlex
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from fabfile import ns
from pvefleet.cli.change import ChangeOptions, run_change
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.cli.next_commands import resumable_without_terminal, typed_command, with_typed_options
from pvefleet.cli.runs import resume_run
from pvefleet.core.advice import run_next
from pvefleet.core.errors import Refused
from pvefleet.core.findings.failover import DATA_LOSS_EXCEEDS_RPO
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.reports.runs import PlanReport, RunReport, RunState
from pvefleet.features.corosync.restart_corosync import RestartCorosync
from pvefleet.features.runbooks.run_command import run_runbook
from tests.support.drain_stage import make_empty_world
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.runbooks import FRONT_MATTER
from tests.support.staged_fleet import fleet_for_stage

RUNBOOK = FRONT_MATTER.format("") + (
    "## Check the cable\n- human: Check the cable.\n\n"
    "## Reload\n- ask: Reload now?\n```console\npve01# systemctl reload pveproxy\n```\n"
)


def options_of(command: str) -> ChangeOptions:
    parsed = ChildCommands(ns).parse(shlex.split(command)[1:])
    return ChangeOptions(yes=parsed["yes"], confirm=parsed["confirm"], accept=tuple(parsed.get("accept") or ()))


@pytest.mark.slow
def test_first_command_of_each_hint_leads_from_a_refusal_to_the_change(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stage = Stage(tmp_path / "stage", World(2))
    fleet, command = fleet_for_stage(stage, tmp_path / "state"), "fab cluster.restart-corosync pve02"

    for missing_option in ("--accept RST-W-0002=REASON", "--yes"):
        monkeypatch.setattr(sys, "argv", shlex.split(command))
        with pytest.raises(Refused) as refused:
            run_change(fleet, RestartCorosync(("pve02",)), options_of(command))
        command = f"{command} {missing_option}"
        assert refused.value.advice[0].command == command
    report = run_change(fleet, RestartCorosync(("pve02",)), options_of(command))

    assert isinstance(report, RunReport)
    assert report.state is RunState.DONE


@pytest.mark.slow
def test_pasting_the_suggested_resume_commands_finishes_a_runbook_without_a_terminal(tmp_path: Path) -> None:
    file = tmp_path / "reload.md"
    file.write_text(RUNBOOK)
    stage = Stage(tmp_path / "stage", make_empty_world())
    fleet, commands = fleet_for_stage(stage, tmp_path / "state"), ChildCommands(ns)

    report = run_runbook(fleet, commands, str(file), settings=(), language="en", options=ChangeOptions(yes=True))
    report = resume_run(fleet, report.id, options_of(report.next_command), commands)
    # The next command answers no question, so the answer is one of the options above it.
    assert "--confirm" not in report.next_command
    (answer,) = (step.command for step in report.advice if "2 yes" in step.arguments)
    report = resume_run(fleet, report.id, options_of(answer), commands)

    assert (report.state, stage.commands_run) == (RunState.DONE, [("pve01", "systemctl reload pveproxy")])


def test_suggested_accept_command_keeps_the_options_that_limit_a_failover() -> None:
    typed = ["fab", "guest.failover", "pve02", "--guests", "105", "--off", "pve02=unplugged", "--confirm", "old text"]
    risk = DATA_LOSS_EXCEEDS_RPO.finding("105", "too old", lost="pve02")
    plan = replace(PlanReport("lab", "guest.failover", (), (), (), (), ""), findings=(risk,))

    (finding,) = with_typed_options(plan, typed_command(typed, "guest.failover")).findings

    command = "fab guest.failover pve02 --guests 105 --off pve02=unplugged --accept FOV-W-0010:105=REASON"
    assert (finding.commands, finding.fix.endswith(f": {command}")) == ((command,), True)


def test_statement_that_a_node_is_off_is_offered_for_a_resume_but_is_not_in_the_next_command() -> None:
    run = RunReport("r", "lab", "guest.failover", RunState.PAUSED, "me", "", ())
    resume = TaskCall("run.resume r")
    paused = replace(run, next_command=resume, advice=run_next(resume))

    report = resumable_without_terminal(paused, "pve02 is off")

    assert report.next_command == "fab run.resume r --yes"
    assert [(step.command, bool(step.condition)) for step in report.advice] == [
        ("fab run.resume r --confirm 'pve02 is off' --yes", True),
        ("fab run.resume r --yes", False),
    ]


def test_wizard_command_is_not_suggested_for_repeating_a_change_that_it_started() -> None:
    assert typed_command(["fab", "ha.wizard"], "ha.add") is None
