"""Failover, migration, recovery and rollback fail, and name the guest, if it does not end in its planned state."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.reports.runs import PlanReport, RunReport, RunState
from pvefleet.features.failover.decide import FailoverOptions
from pvefleet.features.failover.procedure import Failover
from pvefleet.features.ha.recover import RecoverGuest
from pvefleet.features.migration.ha_migrate import MigrateGuest, RelocateGuest
from pvefleet.features.migration.migrate_and_failback import Failback, Migrate, Switchover
from pvefleet.features.snapshots.rollback import RollbackGuest
from tests.support import drain_stage, failover_stage
from tests.support.failover_stage import stage_with_dead_node
from tests.support.failover_world import make_failover_world
from tests.support.in_memory.call import Call, Work
from tests.support.in_memory.node import NOW
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.plans import facts_for
from tests.support.scenarios.drain_move_guest import make_ha_migration_stage as managed
from tests.support.scenarios.ha_recover import stage_with_ha_error
from tests.support.scenarios.snapshots_rollback_guest import world_with_three_snapshots as with_snapshots
from tests.support.task_logs import add_task

RUN = "20261121-032104-0001"
NO_BRIDGE = "bridge 'vmbr9' does not exist"


def plan(stage: Stage, procedure: Any) -> PlanReport:
    return planning.plan(procedure, facts_for(procedure, stage.process("plan").run_context()), ()).report


def run(process: Process, procedure: Any, run_id: str = RUN) -> RunReport:
    planned = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
    assert planned.report.refusals == (), planned.report
    return runs.start(planned, process.run_context(), run_id)


def failure(stage: Stage, report: RunReport) -> str:
    """Return why the run failed, after checking its exit code and that it has released the lease."""
    assert report.exit_code is ExitCode.NEEDS_HANDS, report.steps
    assert not journal_copies.read_runs(stage.process("leases").run_context()).leases
    return "; ".join(step.why for step in report.steps if step.phase == "stuck")


def when(stage: Stage, condition: Callable[[], object], event: Callable[[], None]) -> None:
    """Run *event* once, as soon as *condition* holds."""
    if condition():
        event()
    else:
        stage.call_later(0.05, lambda: when(stage, condition, event))


def crash(stage: Stage, node: str, vmid: int) -> None:
    owner = stage.world[node]
    (owner.vms if vmid in owner.vms else owner.containers)[vmid] = "stopped"


def leave_partner_behind(stage: Stage, state: str) -> None:
    """Tie VM 101 to VM 100. When VM 100 arrives on pve03, VM 101 stays on pve02 in this HA state."""
    stage.world.resource_affinity("pair", "positive", "vm:100,vm:101")
    stage.world.obstacles["migrate", 101] = "migration aborted"

    def stay() -> None:
        stage.ha.is_frozen = True
        services(stage)["vm:101"].update(state=state, running=1)

    when(stage, lambda: services(stage)["vm:100"]["node"] == "pve03", stay)


def services(stage: Stage) -> Any:
    return stage.world.ha.manager["service_status"]  # type: ignore[attr-defined]


@pytest.mark.slow
@pytest.mark.parametrize("procedure", [Migrate("pve01", "101"), Switchover("pve02", "101"), Failback("pve02", "101")])
def test_a_guest_that_is_down_after_its_migration_fails_without_a_long_wait(procedure: Any, tmp_path: Path) -> None:
    stage = failover_stage.make_failback_stage(tmp_path)
    target = stage.world[procedure.to]
    add_task(target, "qmstart", 101, "start failed: QEMU exited with code 1", NO_BRIDGE)
    stage.after("^qm migrate", lambda _: crash(stage, target.name, 101))

    reason = failure(stage, run(stage.process("one"), procedure))

    assert f"VM 101 is stopped on {target.name}, expected running on {target.name}" in reason
    assert NO_BRIDGE in reason
    assert stage.now - NOW < 600


@pytest.mark.slow
def test_guest_migrate_detects_a_guest_that_crashes_while_another_guest_still_migrates(tmp_path: Path) -> None:
    stage = drain_stage.make_drain_stage(tmp_path)

    def slow_container(call: Call) -> Work:
        stage.call_later(30.0, lambda: crash(stage, "pve01", 100))
        yield 60.0
        return (yield from call.proceed())

    stage.on("^pct migrate 102", slow_container)

    report = run(stage.process("one"), Migrate("pve01", "100,102"))

    assert failure(stage, report) == "VM 100 is stopped on pve01, expected running on pve01"


def test_a_single_migration_has_no_separate_verification_step(tmp_path: Path) -> None:
    assert [step.id for step in plan(drain_stage.make_drain_stage(tmp_path), Migrate("pve01", "100")).steps] == [
        "move/100"
    ]


@pytest.mark.slow
def test_a_restart_migration_uses_the_shutdown_timeout_of_the_container(tmp_path: Path) -> None:
    stage = drain_stage.make_drain_stage(tmp_path)
    stage.world.shared.confs["pve02", "lxc", 102] += "startup: order=1,down=600\n"

    assert run(stage.process("one"), Migrate("pve01", "102")).state is RunState.DONE
    assert ("pve02", "pct migrate 102 pve01 --restart 1 --timeout 600") in stage.commands_run


@pytest.mark.slow
def test_a_failover_notices_a_dead_container_although_its_last_start_step_is_skipped(tmp_path: Path) -> None:
    world = make_failover_world()
    world.guest(100, {"pve03": 120})
    conf = "memory: 512\nonboot: 1\nstartup: order=1\nrootfs: nas:101/vm-101-disk-0.raw,size=4G\n"
    world.ct(101, "pve02", conf, status="running")
    stage = stage_with_dead_node(tmp_path, drain_stage.with_storages(world))

    def container_dies_and_the_operator_starts_the_vm(call: Call) -> None:
        call.node.containers[101] = "stopped"
        world["pve03"].vms[100] = "running"

    stage.after("^pct start", container_dies_and_the_operator_starts_the_vm)

    report = run(stage.process("one"), Failover(FailoverOptions("pve02"), (("pve02", "its cord is pulled"),)))

    node = stage.world.owners[101]
    assert failure(stage, report) == f"CT 101 is stopped on {node}, expected running on {node}"


@pytest.mark.slow
@pytest.mark.parametrize("kind", [MigrateGuest, RelocateGuest])
def test_an_ha_move_that_ends_in_error_quotes_the_failed_start(kind: Any, tmp_path: Path) -> None:
    stage = managed(tmp_path)

    def start_fails() -> None:
        crash(stage, "pve03", 100)
        services(stage)["vm:100"]["state"] = "error"
        add_task(stage.world["pve03"], "qmstart", 100, "start failed: QEMU exited with code 1", NO_BRIDGE)

    when(stage, lambda: services(stage)["vm:100"]["node"] == "pve03", start_fails)

    reason = failure(stage, run(stage.process("one"), kind("100", "pve03")))

    assert reason.startswith("VM 100 is stopped on pve03, expected running on pve03 (HA state: error; task qmstart")
    assert f"{NO_BRIDGE}, start failed: QEMU exited with code 1" in reason
    assert reason.endswith("fab ha.recover 100")


@pytest.mark.slow
@pytest.mark.parametrize("kind", [MigrateGuest, RelocateGuest])
def test_an_ha_move_fails_if_a_guest_with_positive_affinity_ends_in_error(kind: Any, tmp_path: Path) -> None:
    stage = managed(tmp_path)
    leave_partner_behind(stage, "error")

    assert failure(stage, run(stage.process("one"), kind("100", "pve03"))).startswith("VM 101 is running on pve02")


@pytest.mark.slow
def test_an_ha_move_fails_promptly_if_ha_leaves_a_guest_with_positive_affinity_behind(tmp_path: Path) -> None:
    stage = managed(tmp_path)
    leave_partner_behind(stage, "started")

    reason = failure(stage, run(stage.process("one"), MigrateGuest("100", "pve03")))

    assert reason == "VM 101 is running on pve02, expected running on pve03 (HA state: started)"
    assert stage.now - NOW < 600


@pytest.mark.slow
def test_the_undo_of_an_ha_move_fails_if_the_guest_is_down_afterwards(tmp_path: Path) -> None:
    stage = managed(tmp_path)
    process = stage.process("one", on_kill_point=lambda _: process.die() if stage.commands_run else None)
    with pytest.raises(Killed):
        run(process, MigrateGuest("100", "pve03"))
    stage.advance_time(20.0)

    def start_fails() -> None:
        crash(stage, "pve02", 100)
        stage.ha.is_frozen = True
        stage.call_later(10.0, lambda: services(stage)["vm:100"].update(state="error"))

    when(stage, lambda: services(stage)["vm:100"]["node"] == "pve02", start_fails)

    report = resume_open_run(stage.process("two"), MigrateGuest, runs.undo, sweep="undone")

    assert report is not None
    assert report.exit_code is ExitCode.NEEDS_HANDS
    assert report.steps[-1].why.startswith("VM 100 is stopped on pve02, expected running on pve02 (HA state: error)")


@pytest.mark.parametrize(("sid", "forced"), [("vm:100", True), ("ct:105", False)])
def test_the_ha_relocate_plan_announces_a_forced_stop_for_a_vm_but_not_for_a_container(
    sid: str, forced: bool, tmp_path: Path
) -> None:
    stage = managed(tmp_path)
    stage.world.ct(105, "pve02", "memory: 512\nrootfs: nas:105/vm-105-disk-0.raw,size=4G\n", status="running")  # type: ignore[attr-defined]
    stage.world.add("ct:105", "pve02")  # type: ignore[attr-defined]

    (step,) = plan(stage, RelocateGuest(sid, "pve03")).steps

    assert ("HA stops a VM by force after 60 s" in step.title) is forced
    assert ("does not stop it by force" in step.title) is not forced


@pytest.mark.parametrize("method", ["restart", "stop"])
def test_the_ha_recover_plan_announces_that_ha_stops_a_vm_by_force(method: str, tmp_path: Path) -> None:
    assert (
        "HA stops a VM by force after 60 s"
        in plan(stage_with_ha_error(tmp_path), RecoverGuest("100", method)).steps[0].title
    )


@pytest.mark.slow
def test_a_recovery_whose_start_fails_again_does_not_block_the_next_recovery(tmp_path: Path) -> None:
    stage = stage_with_ha_error(tmp_path, status="stopped")

    def start_fails() -> None:
        crash(stage, "pve02", 100)
        services(stage)["vm:100"] = {"node": "pve02", "state": "error", "uid": "vm:100"}
        add_task(stage.world["pve02"], "qmstart", 100, "start failed: QEMU exited with code 1", NO_BRIDGE)

    when(stage, lambda: stage.world["pve02"].vms[100] == "running", start_fails)

    reason = failure(stage, run(stage.process("one"), RecoverGuest("100", "restart")))

    assert NO_BRIDGE in reason
    assert run(stage.process("two"), RecoverGuest("100", "stop"), f"{RUN}2").state is RunState.DONE


@pytest.mark.slow
@pytest.mark.parametrize("started_by", ["option", "memory", "ha"])
def test_a_rollback_fails_if_the_guest_does_not_start(started_by: str, tmp_path: Path) -> None:
    world = with_snapshots(ha=started_by == "ha")
    if started_by == "ha":
        world.set_ha_options("vm:100", max_relocate="0")
    if started_by == "memory":
        conf = world.config(100)
        conf.snapshots["three"]["vmstate"] = "local:100/vm-100-state-three.raw"
        world.save(100, conf)
    add_task(world["pve01"], "qmstart", 100, "start failed: QEMU exited with code 1", NO_BRIDGE)
    stage = Stage(tmp_path, world)
    if started_by == "memory":
        # With the RAM state, the start is part of the rollback task, which would fail with it.
        stage.after("^qm rollback", lambda _: crash(stage, "pve01", 100))
    else:
        world.obstacles["start", 100] = "no such bridge"

    reason = failure(stage, run(stage.process("one"), RollbackGuest("100", "three", int(NOW), started_by == "option")))

    assert reason.startswith("VM 100 is stopped on pve01, expected running")
    assert NO_BRIDGE in reason
