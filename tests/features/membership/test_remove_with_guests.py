"""Test ``cluster.remove --drain`` on an in-memory cluster: all guests migrate before the node is removed."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.membership.remove import RemoveNode
from tests.support.drain_stage import SHARED_DISK_CONF, make_empty_world, with_storages
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.kill_points import KillPoints
from tests.support.plans import facts_for
from tests.support.scenarios.engine_gates import without_gate
from tests.support.scenarios.joining_remove_node import confirm_power_offs
from tests.support.scenarios.joining_remove_with_guests import (
    DRAIN_AND_REMOVE,
    add_guest_replicated_to_pve02,
    make_drain_and_remove_stage,
    make_incoming_job_stage,
)

RUN = "20261121-032104-0001"
GUESTS = {100, 101, 102, 103, 105, 110}


def planned(process: Process, procedure: RemoveNode = DRAIN_AND_REMOVE) -> planning.Planned:
    return planning.plan(procedure, facts_for(procedure, process.run_context()), ())


def start(process: Process) -> RunReport:
    plan = planned(process)
    assert plan.report.refusals == (), plan.report
    return runs.start(plan, process.run_context(), RUN)


def all_guests_migrated(stage: Stage) -> bool:
    """Return whether every guest is on another node, and no guest went down with the removed node."""
    present = {vmid for node in stage.world.nodes.values() for vmid in (*node.vms, *node.containers)}
    return present == GUESTS and not (
        stage.world["pve02"].vms or stage.world["pve02"].containers or stage.running_at_shutdown
    )


@pytest.mark.slow
def test_remove_with_drain_migrates_running_and_stopped_guests_before_deleting_the_node(tmp_path: Path) -> None:
    stage = make_drain_and_remove_stage(tmp_path / "stage")
    process = stage.process("one")
    rows = {row.guest: row.how for row in planned(process).report.guests}

    report = start(process)

    assert rows == {100: "live", 101: "while off", 102: "short stop", 103: "live, by HA", 105: "live"}
    assert report.state is RunState.DONE, report.steps
    assert all_guests_migrated(stage)
    assert "pve02" in stage.world.standalone_nodes
    assert not stage.world.ha.manager["node_request"], "HA does not wait for the removed node"
    assert stage.world.replication_jobs == {}, "no job replicates to the removed node"
    order = [step.id for step in report.steps]
    assert order[-6:] == ["verify/pve02", "off/pve02", "service/pve02", "delnode/pve02", "tidy", "verify"]


@pytest.mark.slow
def test_remove_with_drain_removes_a_job_to_the_node_and_keeps_its_replica(tmp_path: Path) -> None:
    stage = make_drain_and_remove_stage(tmp_path / "stage")
    stage.world.job("120-0", "pve02", on="pve01")
    stage.world.node_mentions.append(("replication.cfg", "local: 120-0", "target pve02"))

    assert start(stage.process("one")).state is RunState.DONE
    assert stage.commands("pvesr delete 120") == ["pvesr delete 120-0 --keep 1"]
    assert stage.world.replication_jobs == {}


def test_remove_is_refused_for_an_unmovable_guest_with_and_without_drain(tmp_path: Path) -> None:
    stage = make_drain_and_remove_stage(tmp_path / "stage")
    stage.world.vm(106, "pve02", f"{SHARED_DISK_CONF.format(106)}hostpci0: 0000:01:00.0\n", status="running")

    assert planned(stage.process("one")).report.refusals == ("DRN-E-0001:pve02",)
    without_drain = RemoveNode(("pve02",), provable=True)
    assert planned(stage.process("one"), without_drain).report.refusals == ("REM-E-0002:pve02",)


@pytest.mark.sweep
def test_resumed_remove_with_drain_loses_no_guest_at_any_kill_point(tmp_path: Path) -> None:
    points = KillPoints(make_drain_and_remove_stage(tmp_path / "calm"))
    start(points.process)

    for kill_point in points.each(3):
        stage = make_drain_and_remove_stage(tmp_path / f"killed-{kill_point}")
        with pytest.raises(Killed):
            start(stage.process("one", kill_at=kill_point))
        report = resume_open_run(stage.process("two"), RemoveNode)
        if report is not None:
            assert report.state is RunState.DONE, (kill_point, report.steps)
            assert all_guests_migrated(stage), kill_point
            assert not stage.world.ha.manager["node_request"], kill_point


@pytest.mark.slow
def test_undo_of_remove_with_drain_before_the_power_off_returns_all_guests(tmp_path: Path) -> None:
    stage = make_drain_and_remove_stage(tmp_path / "stage")
    process = stage.process("one")

    def kill_after_drain(_kill_point: int) -> None:
        if any(event.step == "left/pve02" and event.phase == "done" for event in process.events):
            process.die()

    process.on_kill_point = kill_after_drain
    with pytest.raises(Killed):
        start(process)
    report = resume_open_run(stage.process("two"), RemoveNode, runs.undo, sweep="undone")

    assert report is not None
    assert report.state is RunState.UNDONE, [(step.id, step.why) for step in report.steps if step.why]
    stage.advance_time(60)
    removed_node = stage.world["pve02"]
    assert {*removed_node.vms, *removed_node.containers} == GUESTS - {110}


@pytest.mark.slow
def test_gate_prevents_powering_off_the_node_to_remove_while_it_has_an_ha_guest(tmp_path: Path) -> None:
    for dropped in ("", "ha_guests_have_left"):
        stage = make_drain_and_remove_stage(tmp_path / f"without-{dropped or 'nothing'}")
        process = stage.process("one")
        plan = planned(process, without_gate(DRAIN_AND_REMOVE, "off/pve02", dropped))

        def add_ha_guest(_kill_point: int, stage: Stage = stage, process: Process = process) -> None:
            if any(event.step == "left/pve02" and event.phase == "done" for event in process.events):
                stage.world.ha.manager["service_status"]["vm:199"] = {
                    "node": "pve02",
                    "state": "started",
                    "uid": "uid199",
                }

        process.on_kill_point = add_ha_guest
        runs.start(plan, process.run_context(), RUN)

        acted = any(event.step == "off/pve02" and event.phase == "intent" for event in process.events)
        assert acted is bool(dropped)


def test_remove_of_a_node_in_maintenance_clears_its_ha_maintenance_request(tmp_path: Path) -> None:
    """An operator drained the node before the removal."""
    stage = make_drain_and_remove_stage(tmp_path / "stage")
    stage.world.maintenance("pve04")

    (lane,) = planned(stage.process("one"), RemoveNode(("pve04",), provable=True)).lanes

    assert [step.id for step in lane.steps] == ["off/pve04", "service/pve04", "delnode/pve04", "tidy"]


def test_remove_with_drain_impact_groups_the_guests_by_downtime(tmp_path: Path) -> None:
    assert planned(make_drain_and_remove_stage(tmp_path / "stage").process("one")).report.impact == (
        "powered off and permanently removed from the cluster: pve02",
        "no downtime (live migration): VM 100, VM 103, VM 105",
        "short downtime (restart migration): CT 102",
    )


@pytest.mark.slow
def test_remove_with_drain_removes_a_job_whose_only_replica_is_on_the_node(tmp_path: Path) -> None:
    stage = make_incoming_job_stage(tmp_path)

    report = start(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    assert stage.world.replication_jobs == {}
    assert all("rpool/data/vm-106-disk-0" in stage.world.pools.volumes[node] for node in ("pve01", "pve02"))


@pytest.mark.slow
def test_remove_with_drain_removes_a_job_to_the_second_of_two_nodes(tmp_path: Path) -> None:
    world = with_storages(make_empty_world(2))
    add_guest_replicated_to_pve02(world)
    stage = confirm_power_offs(Stage(tmp_path, world))

    report = start(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    assert world.replication_jobs == {}
