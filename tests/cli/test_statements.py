"""A placeholder in place of a statement is refused or asked for, but one in a run journal stays valid."""

from __future__ import annotations

import io
import sys
from pathlib import Path
from typing import Any

import pytest

from pvefleet.cli.change import ChangeOptions, run_change
from pvefleet.cli.runs import resume_run
from pvefleet.cli.statements import ask_for_statements, refuse_placeholders
from pvefleet.core.errors import UsageError
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.replication.update import EnableJob
from tests.core.findings.change_cases.failover import unreplicated_data
from tests.support.in_memory.stage import Stage
from tests.support.staged_fleet import fleet_for_stage


@pytest.mark.parametrize(
    "options",
    [
        {"accept": ["RST-W-0001=checked", "JOB-E-0005:100-0=REASON"]},
        {"accept": ["JOB-E-0005:100-0='reason'"]},
        {"accept": ["JOB-E-0005:100-0=why"]},
        {"accept": ["JOB-E-0005:100-0=<REASON>"]},
        {"off": ["pve03=How you  verified it."]},
        {"off": ("@prod=HOW",)},
        {"reason": "how you verified it"},
    ],
    ids=str,
)
def test_placeholder_in_an_option_is_refused(options: dict[str, Any]) -> None:
    with pytest.raises(UsageError, match="is a placeholder, not your statement"):
        refuse_placeholders(options)


@pytest.mark.parametrize(
    "options",
    [
        {"accept": ["JOB-E-0005:100-0=no reason to keep it"], "off": ["pve03=unplugged"], "reason": ""},
        {"accept": None, "off": True},
        {"accept": ["SIT-W-0001=REASON"], "emergency": True},
    ],
    ids=["statements", "flag of an HA rule", "emergency shutdown"],
)
def test_options_without_a_placeholder_in_use_are_not_asked_for(options: dict[str, Any]) -> None:
    answered = dict(options)

    ask_for_statements(answered)

    assert answered == options


def test_answers_replace_the_placeholders_in_the_options_and_in_the_command_line(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(sys, "argv", ["fab", "cluster.expected", "1", "--off", "pve02=HOW", "--off=pve03=HOW"])
    monkeypatch.setattr(sys, "stdin", io.StringIO("burnt\nplug pulled\n"))
    options = {"off": ["pve02=HOW", "pve03=HOW"]}

    ask_for_statements(options)

    assert options == {"off": ["pve02=burnt", "pve03=plug pulled"]}
    assert sys.argv[3:] == ["--off", "pve02=burnt", "--off=pve03=plug pulled"]


@pytest.mark.parametrize("answer", ["", "\n", "REASON\n"])
def test_empty_answer_or_another_placeholder_at_the_prompt_is_refused(
    monkeypatch: pytest.MonkeyPatch, answer: str
) -> None:
    monkeypatch.setattr(sys, "stdin", io.StringIO(answer))

    with pytest.raises(UsageError, match="'HOW' in --reason is a placeholder"):
        ask_for_statements({"reason": "HOW"})


@pytest.mark.slow
def test_run_whose_journal_has_a_placeholder_as_its_reason_can_be_resumed(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", unreplicated_data(disable=True)())
    stage.may_lose_data.add(120)
    fleet, hook = fleet_for_stage(stage, tmp_path / "state"), stage.ignore()
    failed = run_change(fleet, EnableJob("120-0"), ChangeOptions(yes=True, accept=("JOB-E-0005:120-0=REASON",)))
    hook.remove()
    assert isinstance(failed, RunReport)

    resumed = resume_run(fleet, failed.id, ChangeOptions(yes=True))

    assert isinstance(resumed, RunReport)
    assert (failed.state, resumed.state, resumed.accepted[0].reason) == (RunState.PARTLY, RunState.DONE, "REASON")
