"""A certain boot failure stops ``node.reboot``, even if the upgrade causes it. A mere boot risk does not."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.cli.change import ChangeOptions
from pvefleet.cli.run_lookup import show_run
from pvefleet.cli.runs import resume_run
from pvefleet.core.errors import UsageError
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.maintenance.reboot_nodes import Reboot
from pvefleet.features.maintenance.update_nodes import Update
from tests.support import drain_stage
from tests.support.boot_answers import CAUSES, MISSING_DISK, NO_INITRD, NODE, Cause
from tests.support.in_memory.stage import Stage
from tests.support.plans import facts_for
from tests.support.scenarios.drain import plan, run, running_guests
from tests.support.scenarios.drain_reboot import ORIGINAL_PLACEMENT, boot_counts
from tests.support.staged_fleet import fleet_for_stage
from tests.support.update_stage import make_update_stage

REBOOT, UPDATE_AND_REBOOT = Reboot((NODE,)), Reboot((NODE,), update=True)


def stage_with_harmful_upgrade(harm: Cause, directory: Path) -> Stage:
    stage = make_update_stage(directory / "stage")
    stage.after("^apt-get .* -y .*dist-upgrade", lambda _: harm(stage.world))
    return stage


def resume(stage: Stage, directory: Path, *accepts: str) -> RunReport:
    report = resume_run(fleet_for_stage(stage, directory / "other"), "", ChangeOptions(yes=True, accept=accepts))
    assert isinstance(report, RunReport)
    return report


@pytest.mark.slow
def test_reboot_plan_is_refused_for_a_certain_boot_failure_unless_it_is_accepted(tmp_path: Path) -> None:
    stage = drain_stage.make_drain_stage(tmp_path)
    MISSING_DISK(stage.world)
    assert plan(stage, REBOOT).refusals == ("BOT-E-0006:pve02",)
    assert plan(stage, Reboot(("pve03",))).refusals == ()

    context = stage.process("one").run_context()
    planned = planning.plan(
        REBOOT,
        facts_for(REBOOT, context, [Accept("BOT-E-0006", NODE, "at the console")]),
        [Accept("BOT-E-0006", NODE, "at the console")],
    )

    assert runs.start(planned, context, "20261121-032104-0001").state is RunState.DONE


@pytest.mark.slow
def test_reboot_stops_when_a_boot_failure_appears_after_planning(tmp_path: Path) -> None:
    stage = drain_stage.make_drain_stage(tmp_path)
    stage.call_later(10, lambda: MISSING_DISK(stage.world))

    assert (run(stage, REBOOT).state, boot_counts(stage)[NODE]) == (RunState.STOPPED, 1)


def test_reboot_plan_is_refused_for_a_timed_out_boot_check_unless_it_is_accepted(tmp_path: Path) -> None:
    stage = drain_stage.make_drain_stage(tmp_path)
    stage.world[NODE].overrides["boot-files"] = (124, "", "")

    assert plan(stage, REBOOT).refusals == ("OUT-W-0004:boot/pve02",)
    assert plan(stage, REBOOT, Accept("OUT-W-0004", "boot/pve02", "a slow disk")).refusals == ()


@pytest.mark.slow
def test_boot_failure_caused_by_the_upgrade_can_be_accepted_on_resume(tmp_path: Path) -> None:
    stage = stage_with_harmful_upgrade(NO_INITRD, tmp_path)
    stopped = run(stage, UPDATE_AND_REBOOT)
    (refused,) = (step for step in stopped.steps if step.phase == "refused")
    assert (stopped.state, refused.id, boot_counts(stage)[NODE]) == (RunState.STOPPED, "check-boot/pve02", 1)
    assert any("--accept BOT-E-0001:pve02=REASON" in step.text for step in stopped.advice)
    assert stopped.next_command.endswith("node.check-boot pve02")
    with pytest.raises(UsageError, match="does not match"):
        resume(stage, tmp_path, "BOT-E-0006=another failure")

    report = resume(stage, tmp_path, "BOT-E-0001:pve02=at the console")

    assert (report.state, boot_counts(stage)[NODE], len(stage.world[NODE].packages.upgrades)) == (RunState.DONE, 2, 1)
    assert running_guests(stage) == ORIGINAL_PLACEMENT
    journaled = show_run(fleet_for_stage(stage, tmp_path / "third"))
    assert isinstance(journaled, RunReport)
    assert [(risk.code, risk.reason) for risk in journaled.accepted] == [("BOT-E-0001", "at the console")]


@pytest.mark.slow
def test_reboot_stopped_by_a_boot_failure_resumes_only_after_the_repair(tmp_path: Path) -> None:
    stage = stage_with_harmful_upgrade(NO_INITRD, tmp_path)
    run(stage, UPDATE_AND_REBOOT)
    assert resume(stage, tmp_path).state is RunState.STOPPED

    del stage.world[NODE].overrides["boot-files"]

    assert (resume(stage, tmp_path).state, boot_counts(stage)[NODE]) == (RunState.DONE, 2)


@pytest.mark.slow
def test_boot_risk_caused_by_the_upgrade_is_reported_and_does_not_stop_the_reboot(tmp_path: Path) -> None:
    report = run(stage_with_harmful_upgrade(CAUSES["BOT-W-0004"], tmp_path), UPDATE_AND_REBOOT)

    assert report.state is RunState.DONE
    assert [step.id for step in report.steps if "BOT-W-0004" in step.why] == ["check-boot/pve02"]


@pytest.mark.slow
def test_node_update_reports_that_the_next_boot_would_fail(tmp_path: Path) -> None:
    report = run(stage_with_harmful_upgrade(NO_INITRD, tmp_path), Update((NODE,)))

    assert (report.state, report.next_command) == (RunState.DONE, "fab node.check-boot pve02")
    assert any("has no initrd (BOT-E-0001)" in note for note in report.notes)
