"""Consent at a prompt covers the guests as the plan has shown them, however long the prompt was open."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from pvefleet.cli import consent, run_review
from pvefleet.core.errors import NotNow
from pvefleet.facts.agent.boot_records import TASK_HISTORY
from tests.gates.faults import TIMED_OUT
from tests.support.in_memory.stage import Stage
from tests.support.returned_stage import make_replicating_stage
from tests.support.stage_operator import StageOperator
from tests.support.write_tracking_stage import run_replication

pytestmark = pytest.mark.slow

ROLLBACK = "fab snapshot.rollback 100 good"


@pytest.fixture
def operator(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> StageOperator:
    stage = make_replicating_stage(tmp_path)
    stage.run("pve02", "qm snapshot 100 good")
    run_replication(stage)
    stage.may_lose_data.add(100)
    return StageOperator(stage, monkeypatch)


def answer_late(operator: StageOperator, seconds: float, meanwhile: Callable[[Stage], object] = id) -> None:
    """Let the next prompt stay open for *seconds*."""
    pending = [meanwhile]

    def answer(text: object, *_arguments: object, **_options: object) -> object:
        if pending:
            operator.stage.advance_time(5)
            pending.pop()(operator.stage)
            operator.stage.advance_time(seconds)
        return text

    operator.monkeypatch.setattr(consent, "require_confirmation_text", answer)
    operator.monkeypatch.setattr(run_review, "obtain_consent", answer)


def roll_back_and_start(stage: Stage) -> None:
    stage.run("pve02", "qm rollback 100 good --start 1")
    for task in ("qmrollback", "qmstart"):
        stage.world.finished_task("pve02", task, 100, at=stage.now)


@pytest.mark.parametrize("seconds", [30, 7200])
def test_a_rollback_is_refused_if_the_guest_was_repaired_while_its_prompt_was_open(
    operator: StageOperator, seconds: int
) -> None:
    stage = operator.stage
    stage.run("pve02", "qm stop 100")
    answer_late(operator, seconds, roll_back_and_start)

    operator.type(ROLLBACK)

    assert isinstance(operator.last, NotNow)
    assert "guest 100 has been started since the plan" in operator.last.message
    assert len(stage.commands("^qm rollback")) == 1
    assert not (stage.node("pve02") / "pvefleet" / "lease").exists()
    operator.type(ROLLBACK)
    assert len(stage.commands("^qm rollback")) == 2


def test_a_rollback_runs_if_the_guest_has_only_kept_running_while_its_prompt_was_open(operator: StageOperator) -> None:
    answer_late(operator, 7200)

    operator.type(ROLLBACK)

    assert len(operator.stage.commands("^qm rollback")) == 1, operator.transcript


@pytest.mark.parametrize(("seconds", "rollbacks"), [(30, 1), (7200, 0)])
def test_an_unreadable_task_history_refuses_a_rollback_only_after_a_long_prompt(
    operator: StageOperator, seconds: int, rollbacks: int
) -> None:
    operator.stage.world["pve02"].overrides |= {source.name: TIMED_OUT for source in TASK_HISTORY.sources}
    answer_late(operator, seconds)

    operator.type(ROLLBACK)

    assert len(operator.stage.commands("^qm rollback")) == rollbacks, operator.transcript


def restart(stage: Stage) -> None:
    stage.run("pve02", "qm reboot 100")
    stage.world.finished_task("pve02", "qmstart", 100, at=stage.now)


@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_resume_is_refused_only_if_the_guest_was_restarted_while_its_prompt_was_open(
    operator: StageOperator, is_restarted: bool
) -> None:
    stage = operator.stage
    stage.world.add("vm:100", "pve02")
    stage.after("--state ignored", lambda _call: operator.process.kill(), times=1)
    operator.type(ROLLBACK)
    stage.advance_time(3600)
    answer_late(operator, 3600, restart if is_restarted else id)

    operator.type("fab run.resume")

    assert isinstance(operator.last, NotNow) is is_restarted, operator.transcript
    assert len(stage.commands("^qm rollback")) == (0 if is_restarted else 1)
