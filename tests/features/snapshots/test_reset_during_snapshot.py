"""The configuration that a real node was left with after a reset between the snapshots of a VM's two disks."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.reports.runs import PlanReport
from pvefleet.features.snapshots.create import CreateSnapshots
from tests.support.in_memory.process import Killed
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import make_storage_world
from tests.support.plans import facts_for
from tests.support.real_kernel import output_of
from tests.support.scenarios.create_snapshots import (
    NAME,
    RUN,
    kill_snapshot_task,
    plan_snapshot_creation,
    world_without_snapshots,
)

CONFIG = output_of("reset-during-snapshot", "cat /etc/pve/qemu-server/100.conf")


def plan(name: str, config: str, *, is_task_running: bool = False) -> PlanReport:
    world = make_storage_world(3)
    world.vm(100, "pve01", config)
    if is_task_running:
        world.task("pve01", "qmsnapshot", 100)
    return planning.plan(CreateSnapshots("100", name), facts_for(CreateSnapshots("100", name), world), ()).report


@pytest.mark.parametrize("config", [CONFIG, CONFIG.replace("lock: snapshot\n", "")], ids=["locked", "unlocked"])
def test_the_same_snapshot_is_refused_and_the_next_command_deletes_the_incomplete_one(config: str) -> None:
    report = plan("cut", config)

    assert report.refusals == ("SNP-W-0001:100/cut",)
    assert report.next_command.endswith(" snapshot.delete 100 cut")


def test_an_incomplete_snapshot_does_not_refuse_another_name() -> None:
    assert plan("other", CONFIG.replace("lock: snapshot\n", "")).refusals == ()


def test_no_deletion_is_advised_while_a_task_is_taking_the_snapshot() -> None:
    assert "SNP-W-0001" not in [finding.code for finding in plan("cut", CONFIG, is_task_running=True).findings]


@pytest.mark.slow
def test_the_resume_of_an_open_run_sends_no_snapshot_command_and_advises_the_deletion(tmp_path: Path) -> None:
    stage = Stage(tmp_path, world_without_snapshots(1))
    kill_snapshot_task(stage, "snapshot", 100)

    def kill_after_the_task(_kill_point: int) -> None:
        if "snapstate" in "".join(stage.world.shared.confs.values()):
            process.die()

    process = stage.process("one", on_kill_point=kill_after_the_task)
    planned = plan_snapshot_creation(process)
    with pytest.raises(Killed):
        runs.start(planned, process.run_context(), RUN)
    stage.advance_time(60)
    stage.run("pve01", "qm unlock 100")
    context = stage.process("two").run_context()
    (known,) = journal_copies.read_runs(context).runs

    report = runs.resume(known, planned.procedure, context, 2, list(context.nodes.values()))

    assert len(stage.commands("qm snapshot")) == 1
    assert report.next_command.endswith(f" snapshot.delete 100 {NAME}")
