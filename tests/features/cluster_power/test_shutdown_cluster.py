"""Test ``cluster.shutdown`` and ``cluster.start`` on an in-memory cluster: guests stop before their nodes do."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.planning import plan_reads
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.cluster_power.cluster_command import last_shutdown
from pvefleet.features.cluster_power.shutdown_cluster import ShutdownCluster
from pvefleet.features.cluster_power.start_cluster import StartCluster
from tests.support import kill_sweep
from tests.support.ceph_model import Ceph
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.plans import facts_for
from tests.support.scenarios.drain import plan, run, running_guests
from tests.support.scenarios.drain_shutdown_cluster import NODES, SHUTDOWN, SITE_PLACEMENT, make_cluster_start
from tests.support.site_stage import all_nodes_are_off, make_site_stage, switch_on


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return make_site_stage(tmp_path / "stage")


def commands_run(stage: Stage, *programs: str) -> list[str]:
    """Return the calls of *programs*, each shortened to the node and the first three arguments."""
    lines = [(node, line.split()) for node, line in stage.commands_run]
    return [f"{node} {' '.join(argv[:3])}" for node, argv in lines if argv[0] in programs]


@pytest.mark.slow
def test_cluster_shutdown_disarms_ha_then_stops_guests_in_order_then_powers_off_nodes(stage: Stage) -> None:
    report = run(stage, SHUTDOWN)

    assert report.state is RunState.DONE, [step for step in report.steps if step.phase != "done"]
    assert report.notes == ()
    assert all_nodes_are_off(stage)
    assert stage.running_at_shutdown == []
    assert commands_run(stage, "ha-manager", "qm", "pct") == [
        "pve01 ha-manager crm-command disarm-ha",
        "pve02 pct shutdown 102",
        "pve02 qm shutdown 103",
        "pve03 qm shutdown 104",
        "pve02 qm shutdown 100",
        "pve01 qm shutdown 110",
    ]
    assert "qm shutdown 110 --timeout 240" in [line for _, line in stage.commands_run]
    off = [node for node, line in stage.commands_run if line == "systemctl poweroff"]
    assert (sorted(off[:-1]), off[-1]) == (["pve01", "pve02"], "pve03")


@pytest.mark.slow
def test_cluster_start_starts_the_guests_in_order_and_then_arms_ha(stage: Stage) -> None:
    run(stage, SHUTDOWN)
    switch_on(stage)
    stage.advance_time(5)
    stage.commands_run.clear()

    report = run(stage, make_cluster_start(stage), 2)

    assert report.state is RunState.DONE, report.steps
    assert running_guests(stage) == SITE_PLACEMENT
    assert commands_run(stage, "ha-manager", "qm", "pct") == [
        "pve01 qm start 110",
        "pve02 qm start 100",
        "pve02 pct start 102",
        "pve01 ha-manager crm-command arm-ha",
    ]
    assert last_shutdown(journal_copies.read_runs(stage.process("later").run_context()).runs) is None


@pytest.mark.slow
def test_cluster_start_planned_while_pmxcfs_is_read_only_still_plans_to_arm_ha(stage: Stage) -> None:
    run(stage, SHUTDOWN)
    switch_on(stage)
    stage.advance_time(5)
    for node in stage.world.nodes.values():
        node.pmxcfs = "read-only"

    premise = make_cluster_start(stage).premise(stage.process("early").run_context().observe(plan_reads(StartCluster)))

    assert premise.through == "pve01"


@pytest.mark.slow
def test_before_pve_9_2_cluster_shutdown_ignores_ha_guests_and_start_returns_them_to_ha(tmp_path: Path) -> None:
    stage = make_site_stage(tmp_path / "stage", version="9.1.4")

    report = run(stage, SHUTDOWN)

    assert report.state is RunState.DONE, report.steps
    assert all_nodes_are_off(stage)
    assert stage.running_at_shutdown == []
    assert "pve02 qm shutdown 103" in commands_run(stage, "qm"), "qm shuts down a guest that HA ignores"

    switch_on(stage)
    stage.advance_time(5)
    stage.commands_run.clear()
    report = run(stage, make_cluster_start(stage), 2)

    assert report.state is RunState.DONE, report.steps
    assert running_guests(stage) == SITE_PLACEMENT
    assert "pve02 qm start 103" not in commands_run(stage, "qm"), "HA starts the HA guests"
    assert "state started" in stage.world.ha.resources


def test_cluster_shutdown_plan_lists_the_impact_and_the_shutdown_order_of_guests(stage: Stage) -> None:
    planned = plan(stage, SHUTDOWN)

    assert planned.refusals == ()
    assert planned.summary == "shut down 5 guests and power off 3 nodes"
    assert planned.confirmation == "lab"
    assert planned.impact == (
        "shut down until cluster.start: VM 100, CT 102, VM 103, VM 104, VM 110",
        "powered off: pve01, pve02, pve03",
    )
    assert [row.guest for row in planned.guests] == [102, 103, 104, 100, 110]
    assert planned.steps[0].id == "ha/disarm"


@pytest.mark.slow
def test_cluster_shutdown_powers_off_no_node_when_a_guest_fails_to_shut_down(stage: Stage) -> None:
    stage.fail("qm shutdown 100 ")

    report = run(stage, SHUTDOWN)

    assert report.state is RunState.STUCK
    (stuck,) = [step for step in report.steps if step.phase == "stuck"]
    assert (stuck.id, "VM 100 on pve02 did not shut down: it is busy" in stuck.why) == ("down/2", True)
    assert running_guests(stage) == {100: "pve02", 110: "pve01"}
    assert not any(node.unreachable for node in stage.world.nodes.values())


@pytest.mark.slow
def test_cluster_shutdown_with_stop_rest_forces_a_guest_off_after_its_timeout(stage: Stage) -> None:
    run(stage, ShutdownCluster(nodes=NODES, stop_rest=True))

    assert [line for _, line in stage.commands_run if line.startswith("pct")] == [
        "pct shutdown 102 --timeout 180 --forceStop 1"
    ]


def with_ceph(stage: Stage, *monitors: str) -> Ceph:
    """Add Ceph to the cluster, with an OSD on each node and the given monitors."""
    stage.world.ceph = Ceph(list(monitors), {str(number): name for number, name in enumerate(NODES)})
    return stage.world.ceph


def test_cluster_shutdown_powers_off_ceph_monitors_late_and_the_local_node_last(stage: Stage) -> None:
    with_ceph(stage, "pve02")
    shutdown = ShutdownCluster(nodes=NODES, here="pve01")

    planned = planning.plan(shutdown, facts_for(SHUTDOWN, stage.process("one").run_context()), ())

    assert planned.premise.turns == (("pve03",), ("pve02",), ("pve01",))


@pytest.mark.slow
def test_cluster_shutdown_sets_noout_and_cluster_start_clears_it_before_starting_guests(stage: Stage) -> None:
    ceph = with_ceph(stage, *NODES)

    report = run(stage, SHUTDOWN)

    assert report.state is RunState.DONE, report.steps
    steps = [step.id for step in report.steps]
    assert steps.index("down/1") < steps.index("ceph/noout") < steps.index("off/1")
    assert "noout" in ceph.flags

    switch_on(stage)
    stage.advance_time(5)
    report = run(stage, make_cluster_start(stage), 2)

    assert report.state is RunState.DONE, report.steps
    steps = [step.id for step in report.steps]
    assert steps.index("ceph/noout-off") < steps.index("up/1")
    assert "noout" not in ceph.flags


@pytest.mark.slow
def test_undo_of_a_cluster_shutdown_before_any_power_off_restarts_all_guests(stage: Stage) -> None:
    stage.fail("qm shutdown 100 ")
    run(stage, SHUTDOWN)

    report = resume_open_run(stage.process("two"), ShutdownCluster, runs.undo, sweep="undone")

    assert report is not None
    assert report.state is RunState.UNDONE, report.steps
    assert running_guests(stage) == SITE_PLACEMENT
    assert "disarm" not in stage.world.ha.manager
    assert make_cluster_start(stage).ran is None


@pytest.mark.slow
def test_cluster_start_skips_guests_that_were_moved_or_started_since_the_shutdown(stage: Stage) -> None:
    run(stage, SHUTDOWN)
    switch_on(stage)
    stage.advance_time(5)
    stage.migrate_at_once(110, "pve03")
    stage.run("pve02", "qm start 100")
    stage.commands_run.clear()
    procedure = make_cluster_start(stage)
    rows = {row.guest: (row.how, row.why) for row in plan(stage, procedure).guests}

    assert run(stage, procedure, 2).state is RunState.DONE

    assert commands_run(stage, "qm", "pct") == ["pve02 pct start 102"]
    assert rows == {
        100: ("runs already", ""),
        102: ("started", ""),
        103: ("started by HA", ""),
        104: ("runs already", ""),
        110: ("", "the guest was moved to pve03 after the shutdown"),
    }


@pytest.mark.slow
def test_cluster_start_starts_the_other_guests_when_one_guest_fails_to_start(stage: Stage) -> None:
    run(stage, SHUTDOWN)
    switch_on(stage)
    stage.advance_time(5)
    stage.world.obstacles["start", 110] = "no such bridge"

    report = run(stage, make_cluster_start(stage), 2)

    stage.advance_time(30)
    assert report.state is RunState.PARTLY
    assert running_guests(stage).keys() == SITE_PLACEMENT.keys() - {110}
    assert "VM 110 on pve01 failed to start" in report.steps[-1].why

    stage.world.obstacles.clear()
    assert run(stage, make_cluster_start(stage, "b"), 3).state is RunState.DONE
    assert running_guests(stage) == SITE_PLACEMENT


@pytest.mark.slow
def test_cluster_start_without_a_shutdown_record_starts_the_onboot_guests(stage: Stage) -> None:
    stage.world["pve03"].vms[104] = "stopped"
    stage.commands_run.clear()

    planned = plan(stage, StartCluster())
    assert [finding.code for finding in planned.findings] == ["SIT-I-0006"]
    assert run(stage, StartCluster()).state is RunState.DONE

    assert commands_run(stage, "qm", "pct") == ["pve03 qm start 104"]


@pytest.mark.slow
def test_cluster_start_with_an_accepted_missing_node_starts_guests_but_does_not_arm_ha(stage: Stage) -> None:
    run(stage, SHUTDOWN)
    switch_on(stage, "pve01", "pve02")
    stage.advance_time(5)
    procedure = make_cluster_start(stage)
    assert plan(stage, procedure).refusals == ("SIT-W-0001:pve03",)

    process = stage.process("two")
    accept = Accept("SIT-W-0001", "pve03", "its power supply is dead")
    planned = planning.plan(procedure, facts_for(procedure, process.run_context(), (accept,)), (accept,))
    report = runs.start(planned, process.run_context(), "20261121-032104-0002")

    assert running_guests(stage).keys() == {100, 102, 110}
    assert report.state is RunState.PARTLY
    assert "pve03" in next(step.why for step in report.steps if step.id == "ha/arm"), (
        "HA could start the guests of pve03 a second time"
    )


@pytest.mark.slow
def test_cluster_start_removes_the_lock_of_a_shutdown_that_was_resumed_during_the_power_off(tmp_path: Path) -> None:
    def kill_after_first_power_off(_kill_point: int) -> None:
        if any('"off/1","phase":"result"' in journal.read_text() for journal in stage.root.rglob("journal")):
            process.die()

    stage = make_site_stage(tmp_path)
    process = stage.process("one", on_kill_point=kill_after_first_power_off)
    planned = planning.plan(SHUTDOWN, facts_for(SHUTDOWN, process.run_context()), ())
    with pytest.raises(Killed):
        runs.start(planned, process.run_context(), "20261121-032104-0001")
    resume_open_run(stage.process("two"), ShutdownCluster)
    stage.advance_time(3)
    switch_on(stage)
    stage.advance_time(5)

    assert run(stage, make_cluster_start(stage), 2).state is RunState.DONE
    assert running_guests(stage) == SITE_PLACEMENT


@pytest.mark.sweep
def test_resumed_cluster_shutdown_and_later_start_restore_all_guests_at_every_kill_point(tmp_path: Path) -> None:
    def begin(process: Process) -> None:
        planned = planning.plan(SHUTDOWN, facts_for(SHUTDOWN, process.run_context()), ())
        runs.start(planned, process.run_context(), "20261121-032104-0001")

    def check(stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), ShutdownCluster)
        if report is None:
            # The last node finishes the run itself, three seconds before it powers off.
            stage.advance_time(3)
        if report is None and not all_nodes_are_off(stage):
            assert running_guests(stage) == SITE_PLACEMENT, kill_point
            return
        assert all_nodes_are_off(stage), (kill_point, report)
        assert stage.running_at_shutdown == [], kill_point
        switch_on(stage)
        stage.advance_time(5)
        stage.commands_run.clear()
        # A process that missed the end of the run closes it, and powers nothing off in doing so.
        resume_open_run(stage.process("three"), ShutdownCluster)
        assert commands_run(stage, "systemd-run", "qm", "pct", "ha-manager") == [], kill_point
        assert run(stage, make_cluster_start(stage), 2).state is RunState.DONE, kill_point
        assert running_guests(stage) == SITE_PLACEMENT, kill_point

    kill_sweep.sweep(tmp_path, make_site_stage, begin, check)


@pytest.mark.sweep
def test_resumed_cluster_start_starts_each_guest_once_at_every_kill_point(tmp_path: Path) -> None:
    def powered_on_after_shutdown(directory: Path) -> Stage:
        stage = make_site_stage(directory)
        run(stage, SHUTDOWN)
        switch_on(stage)
        stage.advance_time(5)
        stage.commands_run.clear()
        return stage

    def begin(process: Process) -> None:
        stage = process.stage
        procedure = make_cluster_start(stage)
        planned = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
        runs.start(planned, process.run_context(), "20261121-032104-0002")

    def check(stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), StartCluster)
        if report is not None:
            assert report.state is RunState.DONE, (kill_point, report.steps)
            assert running_guests(stage) == SITE_PLACEMENT, kill_point
        starts = commands_run(stage, "qm", "pct")
        assert len(starts) == len(set(starts)), kill_point

    kill_sweep.sweep(tmp_path, powered_on_after_shutdown, begin, check)
