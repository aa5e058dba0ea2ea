"""cluster.remove --drain in memory: a node's guests go to the others first, and nobody is lost with it."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.cluster.run import RunReport, RunState
from pvefleet.engine import planning, runs
from pvefleet.membership.remove import RemoveNode
from tests.support.drain_stage import CONF, DrainStage
from tests.support.kill_points import KillPoints
from tests.support.replication_stage import jobs
from tests.support.scenarios.engine_gates import without
from tests.support.scenarios.joining_remove_with_guests import EMPTY, staged
from tests.support.stage import Killed, Process
from tests.support.takeover import take_up

RUN = "20261121-032104-0001"
GUESTS = {100, 101, 102, 103, 105, 110}


def planned(process: Process, procedure: RemoveNode = EMPTY) -> planning.Planned:
    return planning.plan(procedure, process.site().observe(procedure.reads), ())


def start(process: Process) -> RunReport:
    plan = planned(process)
    assert plan.report.refusals == (), plan.report
    return runs.start(plan, process.site(), RUN)


def everybody_lives(stage: DrainStage) -> bool:
    """Is every guest on another node, and did none go down with the one that left?"""
    there = {vmid for node in stage.world.nodes.values() for vmid in (*node.vms, *node.containers)}
    return there == GUESTS and not (stage.world["pve02"].vms or stage.world["pve02"].containers or stage.down_with)


@pytest.mark.slow
def test_all_guests_leave_even_those_that_are_off_and_the_node_is_removed(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    process = stage.process("one")
    rows = {one.guest: one.how for one in planned(process).report.guests}

    report = start(process)

    assert rows == {100: "live", 101: "while off", 102: "short stop", 103: "live, by HA", 105: "live"}
    assert report.state is RunState.DONE, report.steps
    assert everybody_lives(stage)
    assert "pve02" in stage.world.alone
    assert not stage.manager["node_request"], "HA does not wait for a node that is gone"
    assert jobs(stage) == {}, "nobody replicates to it"
    order = [one.id for one in report.steps]
    assert order[-6:] == ["verify/pve02", "off/pve02", "service/pve02", "delnode/pve02", "tidy", "verify"]


def test_one_that_cannot_leave_keeps_the_node_and_everybody_there(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    stage.cluster.vm(106, "pve02", f"{CONF.format(106)}hostpci0: 0000:01:00.0\n", status="running")

    assert planned(stage.process("one")).report.refusals == ("DRN-E-0001:pve02",)
    bare = RemoveNode(("pve02",), provable=True)
    assert planned(stage.process("one"), bare).report.refusals == ("REM-E-0002:pve02",)


@pytest.mark.sweep
def test_killed_and_resumed_nobody_is_lost(tmp_path: Path) -> None:
    points = KillPoints(staged(tmp_path / "calm"))
    start(points.process)

    for moment in points.each(3):
        stage = staged(tmp_path / f"killed-{moment}")
        with pytest.raises(Killed):
            start(stage.process("one", kill_at=moment))
        report = take_up(stage.process("two"), RemoveNode)
        if report is not None:
            assert report.state is RunState.DONE, (moment, report.steps)
            assert everybody_lives(stage), moment
            assert not stage.manager["node_request"], moment


@pytest.mark.slow
def test_taken_back_before_the_node_is_off_everybody_is_home(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    process = stage.process("one")

    def dies(_moment: int) -> None:
        if any(event.step == "left/pve02" and event.phase == "done" for event in process.events):
            process.die()

    process.at_moment = dies
    with pytest.raises(Killed):
        start(process)
    report = take_up(stage.process("two"), RemoveNode, runs.undo, sweep="undone")

    assert report is not None
    assert report.state is RunState.UNDONE, [(one.id, one.why) for one in report.steps if one.why]
    stage.pass_time(60)
    machine = stage.world["pve02"]
    assert {*machine.vms, *machine.containers} == GUESTS - {110}


@pytest.mark.slow
def test_without_the_gate_it_would_go_down_while_ha_has_a_guest_there(tmp_path: Path) -> None:
    for dropped in ("", "ha_guests_have_left"):
        stage = staged(tmp_path / f"without-{dropped or 'nothing'}")
        process = stage.process("one")
        plan = planned(process, without(EMPTY, "off/pve02", dropped))

        def comes(_moment: int, stage: DrainStage = stage, process: Process = process) -> None:
            if any(event.step == "left/pve02" and event.phase == "done" for event in process.events):
                stage.manager["service_status"]["vm:199"] = {"node": "pve02", "state": "started", "uid": "uid199"}

        process.at_moment = comes
        runs.start(plan, process.site(), RUN)

        acted = any(event.step == "off/pve02" and event.phase == "intent" for event in process.events)
        assert acted is bool(dropped)


def test_a_node_in_maintenance_leaves_no_order_behind(tmp_path: Path) -> None:
    """It was drained by hand before."""
    stage = staged(tmp_path / "stage")
    stage.cluster.maintenance("pve04")

    (lane,) = planned(stage.process("one"), RemoveNode(("pve04",), provable=True)).lanes

    assert [step.id for step in lane.steps] == ["off/pve04", "service/pve04", "delnode/pve04", "tidy"]


def test_the_impact_groups_the_guests_by_downtime(tmp_path: Path) -> None:
    assert planned(staged(tmp_path / "stage").process("one")).report.impact == (
        "powered off and permanently removed from the cluster: pve02",
        "no downtime (live migration): VM 100, VM 103, VM 105",
        "short downtime (restart migration): CT 102",
    )
