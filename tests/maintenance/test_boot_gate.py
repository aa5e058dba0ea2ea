"""A certain boot failure stops ``node.reboot``, also if the upgrade causes it. A risk does not."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import pytest

from pvefleet.app.change import ChangeOptions
from pvefleet.app.runs import resume_run, show_run
from pvefleet.cluster.run import RunReport, RunState
from pvefleet.core.errors import UsageError
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.maintenance.reboot_nodes import Reboot
from pvefleet.maintenance.update_nodes import Update
from tests.support import drain_stage
from tests.support.boot_answers import CAUSES, MISSING_DISK, NO_INITRD, NODE, Cause
from tests.support.drain_stage import inhabited
from tests.support.scenarios.drain import plan, run, running
from tests.support.scenarios.drain_reboot import HOME, boots
from tests.support.staged_fleet import fleet_on
from tests.support.update_stage import UpdateStage, does

REBOOT, UPDATE_AND_REBOOT = Reboot((NODE,)), Reboot((NODE,), update=True)


@dataclass
class HarmfulUpgrade(UpdateStage):
    harm: Cause = NO_INITRD

    def run_task(self, node: str, task: str) -> None:
        UpdateStage.run_task(self, node, task)
        if task == "upgrade":
            self.harm(self.world)


def stage_with(harm: Cause, folder: Path) -> HarmfulUpgrade:
    return HarmfulUpgrade(folder / "stage", inhabited(), does, harm=harm)


def resume(stage: UpdateStage, folder: Path, *accepts: str) -> RunReport:
    report = resume_run(fleet_on(stage, folder / "other"), "", ChangeOptions(yes=True, accept=accepts))
    assert isinstance(report, RunReport)
    return report


def test_a_certain_failure_refuses_the_plan_until_it_is_accepted(tmp_path: Path) -> None:
    stage = drain_stage.cluster(tmp_path)
    MISSING_DISK(stage.world)
    assert plan(stage, REBOOT).refusals == ("BOT-E-0006:pve02",)
    assert plan(stage, Reboot(("pve03",))).refusals == ()

    site = stage.process("one").site()
    planned = planning.plan(REBOOT, site.observe(REBOOT.reads), [Accept("BOT-E-0006", NODE, "at the console")])

    assert runs.start(planned, site, "20261121-032104-0001").state is RunState.DONE


def test_a_failure_that_appears_after_the_plan_stops_the_reboot(tmp_path: Path) -> None:
    stage = drain_stage.cluster(tmp_path)
    stage.later(10, lambda: MISSING_DISK(stage.world))

    assert (run(stage, REBOOT).state, boots(stage)[NODE]) == (RunState.STOPPED, 1)


def test_a_check_that_timed_out_must_be_accepted(tmp_path: Path) -> None:
    stage = drain_stage.cluster(tmp_path)
    stage.world[NODE].overrides["boot-files"] = (124, "", "")

    assert plan(stage, REBOOT).refusals == ("OUT-W-0004:boot/pve02",)
    assert plan(stage, REBOOT, Accept("OUT-W-0004", "boot/pve02", "a slow disk")).refusals == ()


@pytest.mark.slow
def test_a_failure_that_the_upgrade_causes_can_be_accepted_on_resume(tmp_path: Path) -> None:
    stage = stage_with(NO_INITRD, tmp_path)
    stopped = run(stage, UPDATE_AND_REBOOT)
    (refused,) = (step for step in stopped.steps if step.phase == "refused")
    assert (stopped.state, refused.id, boots(stage)[NODE]) == (RunState.STOPPED, "check-boot/pve02", 1)
    assert "--accept BOT-E-0001:pve02=REASON" in refused.why
    with pytest.raises(UsageError, match="does not match"):
        resume(stage, tmp_path, "BOT-E-0006=another failure")

    report = resume(stage, tmp_path, "BOT-E-0001:pve02=at the console")

    assert (report.state, boots(stage)[NODE], stage.upgrades(NODE)) == (RunState.DONE, 2, 1)
    assert running(stage) == HOME
    journaled = show_run(fleet_on(stage, tmp_path / "third"))
    assert isinstance(journaled, RunReport)
    assert [(risk.code, risk.reason) for risk in journaled.accepted] == [("BOT-E-0001", "at the console")]


@pytest.mark.slow
def test_the_run_resumes_only_after_the_repair(tmp_path: Path) -> None:
    stage = stage_with(NO_INITRD, tmp_path)
    run(stage, UPDATE_AND_REBOOT)
    assert resume(stage, tmp_path).state is RunState.STOPPED

    del stage.world[NODE].overrides["boot-files"]

    assert (resume(stage, tmp_path).state, boots(stage)[NODE]) == (RunState.DONE, 2)


@pytest.mark.slow
def test_a_risk_that_the_upgrade_causes_is_only_noted(tmp_path: Path) -> None:
    report = run(stage_with(CAUSES["BOT-W-0004"], tmp_path), UPDATE_AND_REBOOT)

    assert report.state is RunState.DONE
    assert [step.id for step in report.steps if "BOT-W-0004" in step.why] == ["check-boot/pve02"]


@pytest.mark.slow
def test_an_update_reports_that_the_next_boot_would_fail(tmp_path: Path) -> None:
    report = run(stage_with(NO_INITRD, tmp_path), Update((NODE,)))

    assert (report.state, report.next_command) == (RunState.DONE, "fab node.check-boot pve02")
    assert any("has no initrd (BOT-E-0001)" in note for note in report.notes)
