"""A failover ends the imports of the failed node, and starts guests only from the planned snapshots."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.engine import runs
from pvefleet.engine.lanes import Lane
from pvefleet.engine.reports.runs import RunState
from pvefleet.engine.steps import is_hidden_if_done
from pvefleet.features.failover.procedure import Failover, Premise
from tests.support.failover_stage import stage_with_dead_node
from tests.support.failover_world import make_failover_world
from tests.support.in_memory.process import Killed
from tests.support.in_memory.stage import Stage
from tests.support.pending_imports import add_import
from tests.support.scenarios.failover import FAILOVER, RUN, plan_failover, resume_failover, run_failover, step_reasons

DISKS = ("rpool/data/vm-100-disk-0", "rpool/data/vm-100-disk-1")
RECOVERED = {100: "pve03", 101: "pve03"}


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    world = make_failover_world()
    world.guest(100, {"pve03": 60, "pve01": 400}, disks=2)
    world.guest(101, {"pve03": 60})
    world.guest(102, {})
    return stage_with_dead_node(tmp_path / "stage", world)


def on_kill(stage: Stage, pid: int, event: Callable[[], object]) -> None:
    stage.before(f"^kill -9 {pid}$", lambda _: event())


def newest_snapshots(stage: Stage) -> set[str]:
    return {stage.world.pools.volumes["pve03"][disk].snapshots[-1][0] for disk in DISKS}


def remove_newest_snapshot(stage: Stage) -> None:
    stage.world.pools.volumes["pve03"][DISKS[0]].snapshots.pop()
    stage.fail("zfs rollback.*vm-100-disk-0")


def complete_snapshot(stage: Stage) -> None:
    stage.world.replicated(100, 0, 5, "pve03")


@pytest.mark.slow
def test_import_is_paused_and_killed_before_any_other_command(stage: Stage) -> None:
    pvesm, zfs = add_import(stage.world["pve03"], 100)

    report = run_failover(stage.process("one"))

    assert (report.state, stage.world.running_on) == (RunState.DONE, RECOVERED)
    assert stage.commands_run[:3] == [
        ("pve03", f"kill {signal}") for signal in (f"-STOP {pvesm}", f"-9 {zfs}", f"-9 {pvesm}")
    ]


@pytest.mark.slow
def test_failover_continues_if_the_rollback_leaves_written_above_zero(stage: Stage) -> None:
    stage.after("^zfs rollback", lambda call: setattr(stage.world.pools.volumes[call.name][DISKS[0]], "written", 8192))
    stage.world.replicated(100, 0, 5, "pve03")

    report = run_failover(stage.process("one"))

    assert (report.state, stage.world.running_on) == (RunState.DONE, RECOVERED)
    assert stage.world.pools.volumes["pve03"][DISKS[0]].written == 8192


def test_plan_shows_the_step_only_for_nodes_with_an_import(stage: Stage) -> None:
    add_import(stage.world["pve01"], 100)

    steps = [step.id for step in plan_failover(stage.process("one")).report.steps]

    assert [step for step in steps if step.startswith(("imports", "replicas"))] == ["imports/pve01"]


@pytest.mark.slow
def test_a_recovery_by_ha_during_the_prompt_keeps_the_plan_and_its_import_is_ended(stage: Stage) -> None:
    add_import(stage.world["pve03"], 102)
    process, configs = stage.process("one"), stage.world.shared.confs
    plan = plan_failover(process, FAILOVER)
    configs["pve03", "qemu", 102] = configs.pop(("pve02", "qemu", 102))

    report = runs.start(plan, process.run_context(), RUN)

    assert report.state is RunState.DONE
    assert stage.world["pve03"].processes == {}


@pytest.mark.slow
def test_all_imports_of_the_failed_node_end_and_other_transfers_continue(stage: Stage) -> None:
    node = stage.world["pve01"]
    add_import(node, 1000)
    node.processes[5_100_000] = (1, "zfs receive -s -F backup/vm-100-disk-0")
    unrelated = dict(node.processes)
    add_import(node, 100)
    add_import(node, 102)

    assert run_failover(stage.process("one")).state is RunState.DONE
    assert node.processes == unrelated


@pytest.mark.slow
def test_snapshot_that_completes_after_the_plan_is_rolled_back(stage: Stage) -> None:
    as_planned = newest_snapshots(stage)
    on_kill(stage, add_import(stage.world["pve03"], 100)[0], lambda: complete_snapshot(stage))

    assert run_failover(stage.process("one")).state is RunState.DONE
    assert newest_snapshots(stage) == as_planned


@pytest.mark.slow
def test_guest_whose_planned_snapshot_is_gone_stays_and_blocks_no_other(stage: Stage) -> None:
    on_kill(stage, add_import(stage.world["pve03"], 100)[0], lambda: remove_newest_snapshot(stage))

    report = run_failover(stage.process("one"))

    assert stage.world.running_on == {101: "pve03"}
    assert "guest 100 was not moved" in step_reasons(report)


@pytest.mark.slow
def test_rollback_of_the_error_handler_is_awaited_and_never_killed(stage: Stage) -> None:
    stage.world["pve03"].processes[5_000_000] = (1, f"zfs rollback -r -- {DISKS[0]}@base")

    assert run_failover(stage.process("one")).state is RunState.STUCK
    assert stage.commands_run == []


@pytest.mark.slow
@pytest.mark.parametrize(("node", "running"), [("pve03", {}), ("pve01", RECOVERED)])
def test_unread_imports_block_only_on_a_target(stage: Stage, node: str, running: dict[int, str]) -> None:
    stage.world[node].overrides["pending-imports"] = (124, "", "")

    if not plan_failover(stage.process("plan")).report.refusals:
        assert run_failover(stage.process("one")).state is RunState.DONE

    assert stage.world.running_on == running


@dataclass(frozen=True, slots=True)
class OlderFailover(Failover):
    """The steps of release 0.3.0."""

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        for lane in Failover.lanes(self, premise):
            yield replace(lane, steps=tuple(step for step in lane.steps if not is_hidden_if_done(step)))


def interrupt_older_run(stage: Stage, *, after: str) -> None:
    process = stage.process("one")

    def die_after_step(_kill_point: int) -> None:
        if any((event.step, event.phase) == (after, "done") for event in process.events):
            process.die()

    process.on_kill_point = die_after_step
    with pytest.raises(Killed):
        run_failover(process, OlderFailover(FAILOVER.wish, FAILOVER.off))


@pytest.mark.slow
@pytest.mark.parametrize("after", ["jobs/stop", "take", "start/last"])
def test_resumed_older_run_ends_the_imports(stage: Stage, after: str) -> None:
    interrupt_older_run(stage, after=after)
    add_import(stage.world["pve01"], 100)
    add_import(stage.world["pve03"], 100)

    report = resume_failover(stage.process("two"))

    assert report is not None
    assert (report.state, stage.world.running_on) == (RunState.DONE, RECOVERED)
    assert stage.world["pve01"].processes == stage.world["pve03"].processes == {}


@pytest.mark.slow
@pytest.mark.parametrize("after", ["jobs/stop", "take"])
@pytest.mark.parametrize("change", [complete_snapshot, remove_newest_snapshot])
def test_resumed_older_run_refuses_a_changed_replica(stage: Stage, after: str, change: Callable[[Stage], None]) -> None:
    interrupt_older_run(stage, after=after)
    change(stage)

    report = resume_failover(stage.process("two"))

    assert report is not None
    assert stage.world.running_on == {}
    assert "has changed since the plan was made" in step_reasons(report)


@pytest.mark.slow
def test_resumed_run_leaves_the_replication_of_the_new_owner_alone(stage: Stage) -> None:
    interrupt_older_run(stage, after="jobs/resume")
    stage.world.replicated(100, 0, -599, "pve03", job=1)
    pids = add_import(stage.world["pve01"], 100, age=1)

    resume_failover(stage.process("two"))

    assert stage.world.running_on == RECOVERED
    assert stage.world["pve01"].processes.keys() == set(pids)


@pytest.mark.slow
def test_pending_import_does_not_roll_back_unverified_writes_without_consent(stage: Stage) -> None:
    volume = stage.world.pools.volumes["pve03"][DISKS[0]]
    volume.size, volume.written = None, 57344
    add_import(stage.world["pve03"], 100)

    report = run_failover(stage.process("one"))

    assert (report.state, stage.world.running_on, volume.written) == (RunState.DONE, RECOVERED, 57344)
