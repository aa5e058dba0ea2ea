"""Tests for cluster.restart-corosync on an in-memory cluster: kill points, gates and concurrent processes."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.core.errors import Refused, Superseded, UsageError
from pvefleet.engine import journal_copies, lease, planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.lanes import Lane
from pvefleet.engine.planning import plan_reads
from pvefleet.engine.poller import Poller
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.corosync.restart_corosync import RestartCorosync, RestartPremise
from tests.support import interrupted_runs, kill_sweep
from tests.support.in_memory.call import Call
from tests.support.in_memory.node import NOW, WorldNode
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World
from tests.support.kill_points import KillPoints
from tests.support.plans import facts_for

RESTART = "systemctl restart corosync"


def stay_stopped(call: Call) -> str:
    call.node.corosync = "stopped"
    return ""


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return Stage(tmp_path / "stage", World(3))


def plan_restart(
    process: Process, accepts: tuple[Accept, ...] = (), procedure: RestartCorosync | None = None
) -> planning.Planned:
    procedure = procedure or RestartCorosync()
    return planning.plan(procedure, facts_for(procedure, process.run_context(), accepts), accepts)


def start(process: Process, run: str = "20261121-032104-0001") -> RunReport:
    plan = plan_restart(process)
    assert not plan.report.refusals
    return runs.start(plan, process.run_context(), run)


def take_over_run(
    process: Process, action: Callable[..., RunReport] = runs.resume, *, sweep: str = "resumed"
) -> RunReport | None:
    return interrupted_runs.resume_open_run(process, RestartCorosync, action, sweep=sweep)


def restarted_nodes(stage: Stage) -> list[str]:
    return [name for name, line in stage.commands_run if line == RESTART]


@pytest.mark.slow
def test_restart_corosync_restarts_every_node_once_and_releases_the_lease(stage: Stage) -> None:
    report = start(stage.process("one"))

    assert report.state is RunState.DONE
    assert restarted_nodes(stage) == ["pve01", "pve02", "pve03"]
    assert not journal_copies.read_runs(stage.process("two").run_context()).leases
    assert not list((stage.root / "locks").iterdir())


def test_restart_corosync_waits_for_a_healthy_cluster_before_the_next_node(stage: Stage) -> None:
    healthy_at_restart: list[bool] = []

    def note_health(_call: Call) -> None:
        nodes = stage.world.nodes.values()
        healthy_at_restart.append(all(node.corosync == "running" and node.pmxcfs == "running" for node in nodes))

    stage.before(RESTART, note_health)
    start(stage.process("one"))

    assert healthy_at_restart == [True, True, True]


@pytest.mark.sweep
def test_restart_corosync_killed_at_any_point_and_resumed_restarts_each_node_once(tmp_path: Path) -> None:
    nodes = ["pve01", "pve02", "pve03", "pve04"]

    def check(stage: Stage, kill_point: int) -> None:
        report = take_over_run(stage.process("two"))
        if report is None:
            interrupted_runs.release_stray_leases(stage.process("three"))
            if restarted_nodes(stage) != nodes:
                report = start(stage.process("four"), "20261121-040000-0002")
        assert report is None or report.state is RunState.DONE, kill_point
        assert restarted_nodes(stage) == nodes, kill_point
        assert not journal_copies.read_runs(stage.process("five").run_context()).leases, kill_point

    assert kill_sweep.sweep(tmp_path, lambda directory: Stage(directory, World(4)), start, check) > 40


@pytest.mark.sweep
def test_undoing_a_killed_restart_corosync_restarts_no_further_node(tmp_path: Path) -> None:
    """A restart cannot be reverted, so the undo only ends the run and releases the lease."""

    def check(stage: Stage, kill_point: int) -> None:
        before = restarted_nodes(stage)
        report = take_over_run(stage.process("two"), runs.undo, sweep="undone")
        if report is None:
            interrupted_runs.release_stray_leases(stage.process("three"))
        assert report is None or report.state is RunState.UNDONE, kill_point
        assert restarted_nodes(stage) == before, kill_point
        assert not journal_copies.read_runs(stage.process("four").run_context()).leases, kill_point

    kill_sweep.sweep(tmp_path, lambda directory: Stage(directory, World(3)), start, check)


@pytest.mark.sweep
def test_restart_corosync_process_restarts_no_node_after_another_process_took_over_its_run(tmp_path: Path) -> None:
    """At each kill point the first process pauses, a second process finishes the run, and the first continues."""
    uninterrupted = Stage(tmp_path / "calm", World(3))
    points = KillPoints(uninterrupted)
    start(points.process)

    for moment in points.each():
        stage = Stage(tmp_path / f"overtaken-{moment}", World(3))

        def overtake(at: int, stage: Stage = stage, moment: int = moment) -> None:
            if at == moment:
                take_over_run(stage.process("two"), sweep="overtaken")

        try:
            report = start(stage.process("one", on_kill_point=overtake))
        except (Superseded, Refused):
            pass
        else:
            assert report.state is RunState.DONE
        assert restarted_nodes(stage) == ["pve01", "pve02", "pve03"], moment


def test_second_restart_corosync_is_refused_with_the_run_and_operator_that_hold_the_lease(stage: Stage) -> None:
    with pytest.raises(Killed):
        start(stage.process("one", kill_at=28))

    with pytest.raises(
        Refused, match="another change has locked the cluster: run 20261121-032104-0001 of somebody@somewhere"
    ):
        start(stage.process("two"), "20261121-040000-0002")


def test_restart_corosync_needs_manual_intervention_if_a_node_does_not_rejoin(stage: Stage) -> None:
    stage.on(RESTART, stay_stopped)
    report = start(stage.process("one"))

    assert report.state is RunState.STUCK
    assert report.exit_code == 21
    assert restarted_nodes(stage) == ["pve01"]
    assert [step.phase for step in report.steps] == ["stuck", "waiting", "waiting"]
    assert any("run.resume" in line for line in report.next)


@pytest.mark.slow
def test_stuck_restart_corosync_resumes_with_the_next_node_once_the_node_has_rejoined(stage: Stage) -> None:
    stage.on(RESTART, stay_stopped, times=1)
    start(stage.process("one"))
    stage.world["pve01"].corosync = "running"
    stage.world["pve01"].started += 1

    report = take_over_run(stage.process("two"))

    assert report is not None
    assert report.state is RunState.DONE
    assert restarted_nodes(stage) == ["pve01", "pve02", "pve03"]


def test_restart_corosync_is_refused_if_the_cluster_changed_between_plan_and_lock(stage: Stage) -> None:
    process = stage.process("one")
    plan = plan_restart(process)
    stage.world["pve03"].started += 1

    with pytest.raises(Refused, match="has changed since the plan"):
        runs.start(plan, process.run_context(), "20261121-032104-0001")

    assert stage.commands_run == []
    assert not journal_copies.read_runs(process.run_context()).leases


@pytest.mark.slow
def test_fresh_restart_plan_is_rechecked_only_if_another_run_held_the_lease_meanwhile(stage: Stage) -> None:
    """The cluster changes right after the poll, so only a run that polls again notices the change."""
    process, procedure = stage.process("one"), RestartCorosync()
    for disturbed in (False, True):
        poller = Poller(process.run_context())
        plan = planning.plan(procedure, poller.poll(plan_reads(procedure)), ())
        stage.world["pve03"].started += 1
        if disturbed:
            other = lease.Lease("20261121-032105-0002", 1, "somebody@else")
            site = process.run_context()
            lease_nodes = [site.nodes["pve02"]]
            lease.take(other, lease_nodes, site.on_nodes, quorate=())
            lease.release(other, lease_nodes, site.on_nodes)
            with pytest.raises(Refused, match="has changed since the plan"):
                runs.start(plan, process.run_context(), "20261121-032106-0003", poller=poller)
        else:
            assert runs.start(plan, process.run_context(), "20261121-032104-0001", poller=poller).state is RunState.DONE


@pytest.mark.slow
def test_paused_restart_corosync_stops_before_the_next_node_and_can_be_resumed(stage: Stage) -> None:
    run = "20261121-032104-0001"

    def pause_after_the_first(call: Call) -> None:
        if call.name == "pve01":
            for node in stage.world.nodes:
                (stage.root / "nodes" / node / "pvefleet" / "runs" / run / "pause").touch()

    stage.after(RESTART, pause_after_the_first)
    report = start(stage.process("one"), run)
    assert report.state is RunState.PAUSED
    assert restarted_nodes(stage) == ["pve01"]

    resumed = take_over_run(stage.process("two"))
    assert resumed is not None
    assert resumed.state is RunState.DONE
    assert restarted_nodes(stage) == ["pve01", "pve02", "pve03"]


def change_ring_id(world: World, name: str) -> None:
    """Make the node report the same members with another ring ID, as it does while a membership is being formed."""
    exit_, text, stderr = world._quorum(world[name])
    world[name].overrides["quorum"] = (exit_, text.replace("Ring ID:          1.", "Ring ID:          3."), stderr)


def add_migration_task(world: World, name: str, *, ago: int = 60) -> None:
    """Add an active migration task that the node started *ago* seconds ago."""
    upid = f"UPID:{name}:00000F2B:00A1B2C3:{int(NOW) - ago:08X}:qmigrate:104:root@pam:"
    world[name].overrides["ha-tasks"] = (0, f"{upid} 0\n", "")


GATE_FAULTS: dict[str, Callable[[World], None]] = {
    "all_nodes_are_members": lambda world: change_ring_id(world, "pve03"),
    "all_links_connected": lambda world: world.cut.add(("pve03", 1)),
    "all_run_same_config": lambda world: setattr(world["pve03"], "file_version", 4),
    "all_configs_valid": lambda world: world["pve03"].overrides.update({"conf-test": (8, "", "parse error")}),
    "has_cluster_authkey": lambda world: world["pve01"].overrides.update(
        {"authkey": (1, "", "sha256sum: /etc/corosync/authkey: No such file or directory")}
    ),
    "has_space_for_corosync": lambda world: world["pve01"].overrides.update({"corosync-room": (0, "4096\n", "")}),
    "is_ha_settled": lambda world: (
        [node.overrides.update({"ha-files": (3, "", "cannot be read")}) for node in world.nodes.values()] and None
    ),
    "quorum_allows_restart": lambda world: setattr(world, "expected", 5),
    "watchdog_allows_restart": lambda world: world["pve01"].overrides.update(
        {"ha-watchdog": (0, "armed\nSoftware Watchdog\n", "")}
    ),
    "no_guest_migrating": lambda world: add_migration_task(world, "pve03"),
}


def gate_names(stage: Stage) -> list[str]:
    plan = plan_restart(stage.process("gates"))
    (lane,) = plan.lanes
    return [getattr(check, "func", check).__name__ for check in lane.steps[0].gate]


def test_every_gate_of_restart_corosync_has_a_fault_in_the_fault_table(stage: Stage) -> None:
    assert set(gate_names(stage)) == set(GATE_FAULTS)


@pytest.mark.sweep
@pytest.mark.parametrize("gate", GATE_FAULTS)
def test_restart_corosync_restarts_a_node_despite_a_fault_only_if_its_gate_is_removed(
    tmp_path: Path, gate: str
) -> None:
    """The fault appears between the plan and the first step, so only the gate can stop the step."""
    guarded, unguarded = (Stage(tmp_path / name, World(3)) for name in ("guarded", "careless"))
    for stage, drop in ((guarded, ""), (unguarded, gate)):
        process = stage.process("one")
        plan = plan_restart(process, procedure=RestartCorosyncWithoutGate(dropped=drop))
        process.on_kill_point = lambda _moment, stage=stage: _inject_fault_after_start(stage, GATE_FAULTS[gate])
        try:
            report = runs.start(plan, process.run_context(), "20261121-032104-0001")
        except Refused:
            pass
        else:
            assert report.state is RunState.REFUSED if stage is guarded else report.state
    assert restarted_nodes(guarded) == []
    assert restarted_nodes(unguarded)[:1] == ["pve01"]


@pytest.mark.parametrize("gate", GATE_FAULTS)
def test_fault_while_a_restarted_node_settles_prevents_the_restart_of_the_next_node(tmp_path: Path, gate: str) -> None:
    """The only poll between the two restarts is the one that confirms that the cluster has stayed healthy."""

    stage = Stage(tmp_path)
    stage.after(RESTART, lambda _: stage.call_later(7.5, lambda: GATE_FAULTS[gate](stage.world)))
    process = stage.process("one")
    plan = plan_restart(process, procedure=RestartCorosync(nodes=("pve02", "pve01", "pve03")))

    report = runs.start(plan, process.run_context(), "20261121-032104-0001")

    assert report.state in (RunState.STOPPED, RunState.STUCK)
    assert len(restarted_nodes(process.stage)) == 1


def _inject_fault_after_start(stage: Stage, fault: Callable[[World], None]) -> None:
    if list(stage.root.glob("nodes/pve03/pvefleet/runs/*/journal")):
        fault(stage.world)


@dataclass(frozen=True, slots=True)
class RestartCorosyncWithoutGate(RestartCorosync):
    """The restart procedure, with the gate named by *dropped* removed from every step."""

    dropped: str = ""

    def lanes(self, premise: RestartPremise) -> Iterator[Lane]:
        for lane in RestartCorosync(self.nodes, self.accepted).lanes(premise):
            yield Lane(
                tuple(
                    replace(step, gate=tuple(check for check in step.gate if self.keeps(check))) for step in lane.steps
                )
            )

    def keeps(self, check: Callable[..., object]) -> bool:
        return getattr(check, "func", check).__name__ != self.dropped


def arm_watchdog(node: WorldNode) -> None:
    node.overrides["ha-watchdog"] = (0, "armed\nSoftware Watchdog\n", "")


def test_restart_corosync_refuses_an_armed_watchdog_until_the_risk_is_accepted(stage: Stage) -> None:
    arm_watchdog(stage.world["pve02"])

    refused = plan_restart(stage.process("one")).report
    plan = plan_restart(stage.process("one"), (Accept("RST-W-0001", "pve02", "a test"),))
    accepted = plan.report

    assert refused.refusals == ("RST-W-0001:pve02",)
    assert refused.exit_code == 3
    assert accepted.refusals == ()
    (step,) = (step for step in plan.lanes[0].steps if step.id == "restart/pve02")
    assert sum(command.timeout for command in step.act) + step.timeout == 40.0, (
        "the step must end 20 s before the watchdog expires"
    )


def test_restart_corosync_refuses_a_running_migration_until_the_risk_is_accepted(stage: Stage) -> None:
    add_migration_task(stage.world, "pve03")

    assert plan_restart(stage.process("one")).report.refusals == ("RST-W-0004:pve03",)
    assert plan_restart(stage.process("one"), (Accept("RST-W-0004", "pve03", "a test"),)).report.refusals == ()


def test_restart_corosync_ignores_a_stale_migration_task_left_by_a_power_failure(stage: Stage) -> None:
    add_migration_task(stage.world, "pve03", ago=100_000)

    assert plan_restart(stage.process("one")).report.refusals == ()


def test_restart_corosync_accepts_a_node_without_a_file_of_active_tasks(stage: Stage) -> None:
    stage.world["pve03"].overrides["ha-tasks"] = (1, "", "cat: /var/log/pve/tasks/active: No such file or directory")

    assert plan_restart(stage.process("one")).report.refusals == ()


def test_restart_corosync_refuses_a_node_whose_dev_shm_is_full(stage: Stage) -> None:
    stage.world["pve01"].overrides["corosync-shared"] = (0, "4096\n", "")

    (refusal,) = plan_restart(stage.process("one")).report.refusals
    assert (
        refusal
        == "restart/pve01: /dev/shm on pve01 is full, so pmxcfs and other local clients could not connect to corosync"
    )


@pytest.mark.slow
def test_restart_corosync_stops_if_the_qdevice_does_not_reconnect_on_a_restarted_node(tmp_path: Path) -> None:
    """The corosync-qdevice daemon stops together with corosync and does not always start again."""
    world = World(4)
    world.device = device = QDeviceModel()
    stage = Stage(tmp_path / "stage", world)
    stage.after(RESTART, lambda call: device.states.update({call.name: "stopped"}))

    report = start(stage.process("one"))

    assert report.state is RunState.STUCK
    assert [step.phase for step in report.steps] == ["stuck", "waiting", "waiting", "waiting"]
    assert "the QDevice is not connected on pve01" in report.steps[0].why


def test_restart_corosync_refuses_an_armed_watchdog_on_a_single_link_even_if_accepted(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", World(3, links=1))
    for node in stage.world.nodes.values():
        arm_watchdog(node)

    report = plan_restart(stage.process("one"), (Accept("RST-W-0001", "", "a test"),)).report

    assert report.refusals == (
        "restart/pve01: the HA watchdog on pve01 is armed, and the cluster has only one corosync link",
    )


def test_restart_corosync_on_two_nodes_requires_an_accepted_risk_and_no_armed_watchdog(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", World(2))
    accept = Accept("RST-W-0002", "", "at night")

    assert plan_restart(stage.process("one")).report.refusals[0] == "RST-W-0002:lab"
    assert plan_restart(stage.process("one"), (accept,)).report.refusals == ()

    arm_watchdog(stage.world["pve02"])
    both = (accept, Accept("RST-W-0001", "pve02", "a test"))
    assert (
        "quorum would be lost, and the HA watchdog on pve02 is armed"
        in plan_restart(stage.process("one"), both).report.refusals[0]
    )


def test_accept_option_that_matches_no_finding_is_a_usage_error(stage: Stage) -> None:
    with pytest.raises(UsageError, match="RST-W-0001:pve02 does not match any finding"):
        plan_restart(stage.process("one"), (Accept("RST-W-0001", "pve02", "just in case"),))


def test_restart_corosync_impact_names_the_nodes_that_could_be_fenced(stage: Stage) -> None:
    usual = "guests keep running; /etc/pve is read-only on each node during its restart"
    assert plan_restart(stage.process("one")).report.impact == (usual,)

    arm_watchdog(stage.world["pve02"])
    report = plan_restart(stage.process("one"), (Accept("RST-W-0001", "pve02", "a test"),)).report

    assert report.impact == (usual, "worst case: a failed restart fences the node and stops its guests (pve02)")
