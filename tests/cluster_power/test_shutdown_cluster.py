"""A whole site goes off in order, and comes back, in memory: nobody's guest goes down with its node."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.cluster.run import RunState
from pvefleet.cluster_power.cluster_command import last_shutdown
from pvefleet.cluster_power.shutdown_cluster import ShutdownCluster
from pvefleet.cluster_power.start_cluster import StartCluster
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.acceptance import Accept
from tests.support import branches
from tests.support.ceph_model import Ceph
from tests.support.drain_stage import DrainWorld
from tests.support.old_site import old_site
from tests.support.scenarios.drain import plan, run, running
from tests.support.scenarios.drain_shutdown_cluster import HOME, NODES, SHUTDOWN, back
from tests.support.site_stage import SiteStage, site
from tests.support.stage import Process
from tests.support.takeover import take_up


@pytest.fixture
def stage(tmp_path: Path) -> SiteStage:
    return site(tmp_path / "stage")


def asked(stage: SiteStage, *programs: str) -> list[str]:
    """What was asked of these programs, shortened."""
    lines = [(node, line.split()) for node, line in stage.asked]
    return [f"{node} {' '.join(words[:3])}" for node, words in lines if words[0] in programs]


def test_it_all_goes_off_in_order(stage: SiteStage) -> None:
    report = run(stage, SHUTDOWN)

    assert report.state is RunState.DONE, [one for one in report.steps if one.phase != "done"]
    assert report.notes == ()
    assert stage.is_dark
    assert stage.down_with == []
    assert asked(stage, "ha-manager", "qm", "pct") == [
        "pve01 ha-manager crm-command disarm-ha",
        "pve02 pct shutdown 102",
        "pve02 qm shutdown 103",
        "pve03 qm shutdown 104",
        "pve02 qm shutdown 100",
        "pve01 qm shutdown 110",
    ]
    assert "qm shutdown 110 --timeout 240" in [line for _, line in stage.asked]
    off = [node for node, line in stage.asked if line.startswith("systemd-run")]
    assert (sorted(off[:-1]), off[-1]) == (["pve01", "pve02"], "pve03")


@pytest.mark.slow
def test_it_all_comes_back(stage: SiteStage) -> None:
    run(stage, SHUTDOWN)
    stage.switch_on()
    stage.pass_time(5)
    stage.asked.clear()

    report = run(stage, back(stage), 2)

    assert report.state is RunState.DONE, report.steps
    assert running(stage) == HOME
    assert asked(stage, "ha-manager", "qm", "pct") == [
        "pve01 qm start 110",
        "pve02 qm start 100",
        "pve02 pct start 102",
        "pve01 ha-manager crm-command arm-ha",
    ]
    assert last_shutdown(journal_copies.read_runs(stage.process("later").site()).runs) is None


@pytest.mark.slow
def test_planned_while_the_nodes_still_boot_ha_is_armed_all_the_same(stage: SiteStage) -> None:
    run(stage, SHUTDOWN)
    stage.switch_on()
    stage.pass_time(5)
    for node in stage.world.nodes.values():
        node.pmxcfs = "read-only"

    premise = back(stage).premise(stage.process("early").site().observe(StartCluster.reads))

    assert premise.through == "pve01"


@pytest.mark.slow
def test_before_9_2_the_services_of_ha_are_stopped_meanwhile(tmp_path: Path) -> None:
    stage = old_site(tmp_path / "stage")

    report = run(stage, SHUTDOWN)

    assert report.state is RunState.DONE, report.steps
    assert stage.is_dark
    assert stage.down_with == []
    assert "pve02 qm shutdown 103" in asked(stage, "qm"), "one that HA ignores obeys"

    stage.switch_on()
    stage.pass_time(5)
    stage.asked.clear()
    report = run(stage, back(stage), 2)

    assert report.state is RunState.DONE, report.steps
    assert running(stage) == HOME
    assert "pve02 qm start 103" not in asked(stage, "qm"), "HA starts its own"
    assert "state started" in stage.cluster.ha.resources


def test_the_plan_says_what_becomes_of_everybody(stage: SiteStage) -> None:
    planned = plan(stage, SHUTDOWN)

    assert planned.refusals == ()
    assert planned.summary == "shut down 5 guests and power off 3 nodes"
    assert planned.confirmation == "lab"
    assert planned.impact == (
        "shut down until cluster.start: VM 100, CT 102, VM 103, VM 104, VM 110",
        "powered off: pve01, pve02, pve03",
    )
    assert [one.guest for one in planned.guests] == [102, 103, 104, 100, 110]
    assert planned.steps[0].id == "ha/disarm"


def test_a_guest_that_does_not_shut_down_keeps_everything_on(stage: SiteStage) -> None:
    stage.refuses("qm shutdown 100 ")

    report = run(stage, SHUTDOWN)

    assert report.state is RunState.STUCK
    (stuck,) = [one for one in report.steps if one.phase == "stuck"]
    assert (stuck.id, "VM 100 on pve02 did not shut down: it is busy" in stuck.why) == ("down/2", True)
    assert running(stage) == {100: "pve02", 110: "pve01"}
    assert not any(node.unreachable for node in stage.world.nodes.values())


def test_it_is_stopped_only_if_that_is_asked_for(stage: SiteStage) -> None:
    run(stage, ShutdownCluster(nodes=NODES, stop_rest=True))

    assert [line for _, line in stage.asked if line.startswith("pct")] == [
        "pct shutdown 102 --timeout 180 --forceStop 1"
    ]


def with_ceph(stage: SiteStage, *monitors: str) -> Ceph:
    """Give the site a Ceph: an OSD on each node, and these monitors."""
    assert isinstance(stage.world, DrainWorld)
    stage.world.ceph = Ceph(list(monitors), {str(number): name for number, name in enumerate(NODES)})
    return stage.world.ceph


def test_the_machine_it_runs_on_goes_last_and_monitors_late(stage: SiteStage) -> None:
    with_ceph(stage, "pve02")
    here = ShutdownCluster(nodes=NODES, here="pve01")

    planned = planning.plan(here, stage.process("one").site().observe(SHUTDOWN.reads), ())

    assert planned.premise.turns == (("pve03",), ("pve02",), ("pve01",))


@pytest.mark.slow
def test_ceph_keeps_its_data_where_it_is_meanwhile(stage: SiteStage) -> None:
    ceph = with_ceph(stage, *NODES)

    report = run(stage, SHUTDOWN)

    assert report.state is RunState.DONE, report.steps
    steps = [one.id for one in report.steps]
    assert steps.index("down/1") < steps.index("ceph/noout") < steps.index("off/1")
    assert "noout" in ceph.flags

    stage.switch_on()
    stage.pass_time(5)
    report = run(stage, back(stage), 2)

    assert report.state is RunState.DONE, report.steps
    steps = [one.id for one in report.steps]
    assert steps.index("ceph/noout-off") < steps.index("up/1")
    assert "noout" not in ceph.flags


@pytest.mark.slow
def test_taken_back_before_a_node_is_off_everybody_runs_again(stage: SiteStage) -> None:
    stage.refuses("qm shutdown 100 ")
    run(stage, SHUTDOWN)

    report = take_up(stage.process("two"), ShutdownCluster, runs.undo, sweep="undone")

    assert report is not None
    assert report.state is RunState.UNDONE, report.steps
    assert running(stage) == HOME
    assert "disarm" not in stage.manager
    assert back(stage).ran is None


@pytest.mark.slow
def test_who_was_moved_or_started_since_is_left_alone(stage: SiteStage) -> None:
    run(stage, SHUTDOWN)
    stage.switch_on()
    stage.pass_time(5)
    stage.place(110, "pve01", "pve03")
    stage.run_guest("pve02", 100)
    stage.asked.clear()
    procedure = back(stage)
    rows = {one.guest: (one.how, one.why) for one in plan(stage, procedure).guests}

    assert run(stage, procedure, 2).state is RunState.DONE

    assert asked(stage, "qm", "pct") == ["pve02 pct start 102"]
    assert rows == {
        100: ("runs already", ""),
        102: ("started", ""),
        103: ("started by HA", ""),
        104: ("runs already", ""),
        110: ("", "the guest was moved to pve03 after the shutdown"),
    }


@pytest.mark.slow
def test_one_guest_that_does_not_start_keeps_no_other(stage: SiteStage) -> None:
    run(stage, SHUTDOWN)
    stage.switch_on()
    stage.pass_time(5)
    stage.fails(110)

    report = run(stage, back(stage), 2)

    assert report.state is RunState.PARTLY
    assert running(stage).keys() == HOME.keys() - {110}
    assert "VM 110 on pve01 failed to start" in report.steps[-1].why

    stage.fails()
    assert run(stage, back(stage, "b"), 3).state is RunState.DONE
    assert running(stage) == HOME


def test_without_a_record_it_starts_what_is_to_start_with_its_node(stage: SiteStage) -> None:
    stage.world["pve03"].vms[104] = "stopped"
    stage.asked.clear()

    planned = plan(stage, StartCluster())
    assert [one.code for one in planned.findings] == ["SIT-I-0006"]
    assert run(stage, StartCluster()).state is RunState.DONE

    assert asked(stage, "qm", "pct") == ["pve03 qm start 104"]


@pytest.mark.slow
def test_with_a_node_missing_the_others_go_on_if_that_is_accepted(stage: SiteStage) -> None:
    run(stage, SHUTDOWN)
    stage.switch_on("pve01", "pve02")
    stage.pass_time(5)
    procedure = back(stage)
    assert plan(stage, procedure).refusals == ("SIT-W-0001:pve03",)

    process = stage.process("two")
    accept = Accept("SIT-W-0001", "pve03", "its power supply is dead")
    planned = planning.plan(procedure, process.site().observe(procedure.reads), (accept,))
    report = runs.start(planned, process.site(), "20261121-032104-0002")

    assert running(stage).keys() == {100, 102, 110}
    assert report.state is RunState.PARTLY
    assert "pve03" in next(one.why for one in report.steps if one.id == "ha/arm"), "HA would start its guests twice"


@pytest.mark.sweep
def test_killed_at_any_moment_it_goes_off_and_comes_back_as_it_was(tmp_path: Path) -> None:
    def begin(process: Process) -> None:
        planned = planning.plan(SHUTDOWN, process.site().observe(SHUTDOWN.reads), ())
        runs.start(planned, process.site(), "20261121-032104-0001")

    def check(stage: SiteStage, moment: int) -> None:
        report = take_up(stage.process("two"), ShutdownCluster)
        if report is None:
            # The last node ends the run itself, three seconds before it goes off.
            stage.pass_time(3)
        if report is None and not stage.is_dark:
            assert running(stage) == HOME, moment
            return
        assert stage.is_dark, (moment, report)
        assert stage.down_with == [], moment
        stage.switch_on()
        stage.pass_time(5)
        stage.asked.clear()
        # Whoever did not see its end brings it to one, and switches nothing off by that.
        take_up(stage.process("three"), ShutdownCluster)
        assert asked(stage, "systemd-run", "qm", "pct", "ha-manager") == [], moment
        assert run(stage, back(stage), 2).state is RunState.DONE, moment
        assert running(stage) == HOME, moment

    branches.sweep(tmp_path, site, begin, check)


@pytest.mark.sweep
def test_a_start_killed_at_any_moment_ends_as_an_undisturbed_one(tmp_path: Path) -> None:
    def dark(folder: Path) -> SiteStage:
        stage = site(folder)
        run(stage, SHUTDOWN)
        stage.switch_on()
        stage.pass_time(5)
        stage.asked.clear()
        return stage

    def begin(process: Process) -> None:
        stage = process.stage
        assert isinstance(stage, SiteStage)
        procedure = back(stage)
        planned = planning.plan(procedure, process.site().observe(procedure.reads), ())
        runs.start(planned, process.site(), "20261121-032104-0002")

    def check(stage: SiteStage, moment: int) -> None:
        report = take_up(stage.process("two"), StartCluster)
        if report is not None:
            assert report.state is RunState.DONE, (moment, report.steps)
            assert running(stage) == HOME, moment
        starts = asked(stage, "qm", "pct")
        assert len(starts) == len(set(starts)), moment

    branches.sweep(tmp_path, dark, begin, check)
