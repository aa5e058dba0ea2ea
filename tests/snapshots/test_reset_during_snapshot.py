"""The configuration that a real node was left with after a reset between the snapshots of a VM's two disks."""

from __future__ import annotations

import pytest

from pvefleet.cluster.runs.report import PlanReport
from pvefleet.engine import planning
from pvefleet.snapshots.create import CreateSnapshots
from tests.support.in_memory.world import make_storage_world
from tests.support.real_kernel import output_of

CONFIG = output_of("reset-during-snapshot", "cat /etc/pve/qemu-server/100.conf")


def plan(name: str, config: str, *, is_task_running: bool = False) -> PlanReport:
    world = make_storage_world(3)
    world.vm(100, "pve01", config)
    if is_task_running:
        world.task("pve01", "qmsnapshot", 100)
    return planning.plan(CreateSnapshots("100", name), world.facts(*CreateSnapshots.reads), ()).report


@pytest.mark.parametrize("config", [CONFIG, CONFIG.replace("lock: snapshot\n", "")], ids=["locked", "unlocked"])
def test_the_same_snapshot_is_refused_and_the_next_command_deletes_the_incomplete_one(config: str) -> None:
    report = plan("cut", config)

    assert report.refusals == ("SNP-W-0001:100/cut",)
    assert report.next_command.endswith(" snapshot.delete 100 cut")


def test_an_incomplete_snapshot_does_not_refuse_another_name() -> None:
    assert plan("other", CONFIG.replace("lock: snapshot\n", "")).refusals == ()


def test_no_deletion_is_advised_while_a_task_is_taking_the_snapshot() -> None:
    assert "SNP-W-0001" not in [finding.code for finding in plan("cut", CONFIG, is_task_running=True).findings]
