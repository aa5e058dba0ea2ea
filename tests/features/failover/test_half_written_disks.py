"""Tests that a failover never starts a guest whose lock shows that its disks are half written."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.engine.reports.runs import RunState
from tests.support.failover_stage import stage_with_dead_node
from tests.support.failover_world import make_failover_world
from tests.support.in_memory.stage import Stage
from tests.support.scenarios.failover import plan_failover, run_failover
from tests.support.stage_operator import StageOperator

SHARED_DISKS = "scsi0: ceph:vm-100-disk-0,size=4G\nscsi1: ceph:vm-100-disk-1,size=4G\n"
INCONSISTENT = "disks may be inconsistent after an interrupted rollback: VM 100"


def stage_with_lock(directory: Path, lock: str, *, with_replicated_guest: bool = False) -> Stage:
    world = make_failover_world()
    world.vm(
        100, "pve02", f"lock: {lock}\nonboot: 1\nparent: good\n{SHARED_DISKS}\n[good]\n{SHARED_DISKS}snaptime: 1\n"
    )
    if with_replicated_guest:
        world.guest(101, {"pve03": 60})
    return stage_with_dead_node(directory, world)


def test_the_plan_does_not_claim_that_a_guest_with_an_interrupted_rollback_loses_nothing(tmp_path: Path) -> None:
    report = plan_failover(stage_with_lock(tmp_path, "rollback").process("one")).report

    assert report.impact == ("moved but not started (interrupted rollback): VM 100", INCONSISTENT)
    assert report.confirmation == "pve02 is off, accept data loss"
    assert [(guest.starts, guest.lost) for guest in report.guests] == [(False, None)]


def test_an_interrupted_rollback_does_not_hide_the_data_loss_of_other_guests(tmp_path: Path) -> None:
    report = plan_failover(stage_with_lock(tmp_path, "rollback", with_replicated_guest=True).process("one")).report

    assert report.impact[-1] == f"worst-case data loss: about 11m of writes (VM 101); {INCONSISTENT}"


@pytest.mark.slow
def test_a_guest_with_an_interrupted_rollback_is_moved_locked_and_the_advice_leads_to_the_rollback(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stage = stage_with_lock(tmp_path, "rollback", with_replicated_guest=True)

    report = run_failover(stage.process("one"))

    assert (report.state, stage.world.running_on) == (RunState.DONE, {101: "pve03"})
    assert stage.world.owners[100] != "pve02"
    assert "lock: rollback" in stage.world.shared.confs[stage.world.owners[100], "qemu", 100]
    assert any(line.endswith("fab guest.list 100") for line in report.next)
    operator = StageOperator(stage, monkeypatch)
    operator.type("fab guest.list 100")
    commands = [command for finding in operator.last.findings for command in finding.commands]
    assert "fab snapshot.rollback 100 good --start" in commands


@pytest.mark.parametrize("lock", ["clone", "create", "restore", "import", "destroyed"])
def test_a_guest_that_is_only_partly_created_or_destroyed_stays_in_place(tmp_path: Path, lock: str) -> None:
    plan = plan_failover(stage_with_lock(tmp_path, lock, with_replicated_guest=True).process("one"))

    assert ([guest.vmid for guest in plan.premise.going], plan.premise.staying) == ([101], (100,))
