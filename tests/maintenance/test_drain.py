"""A node is emptied and gets its guests back, in memory: nobody goes down with it, and nobody is left behind."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from pvefleet.cluster.run import RunState
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.maintenance.checks import accepts_guests
from pvefleet.maintenance.command import undrain_from_journals
from pvefleet.maintenance.drain_node import Drain
from pvefleet.maintenance.undrain_node import Undrain
from tests.support import branches
from tests.support.drain_stage import CONF, DrainStage, cluster
from tests.support.scenarios.drain import big, plan, run, running
from tests.support.stage import Killed, Process
from tests.support.takeover import take_up

HOME = {100: "pve02", 101: "pve02", 102: "pve02", 103: "pve02", 110: "pve01"}


@pytest.fixture
def stage(tmp_path: Path) -> DrainStage:
    return cluster(tmp_path / "stage")


def test_the_plan_has_a_verdict_for_each_guest(stage: DrainStage) -> None:
    rows = {one.guest: (one.how, one.target) for one in plan(stage, Drain("pve02")).guests}

    assert rows == {
        100: ("live", "pve01"),
        101: ("off, stays", ""),
        102: ("short stop", "pve01"),
        103: ("live, by HA", "pve03"),
    }


def test_everything_that_runs_leaves_and_comes_back(stage: DrainStage) -> None:
    report = run(stage, Drain("pve02"))

    assert report.state is RunState.DONE, report.steps
    assert "pve02" not in running(stage).values()
    assert running(stage).keys() == {100, 102, 103, 110}
    assert "fab node.undrain pve02" in report.next[0]

    back = undrain_from_journals(journal_copies.read_runs(stage.process("later").site()).runs, "pve02")
    report = run(stage, back, 2)

    assert report.state is RunState.DONE, report.steps
    stage.pass_time(60)
    assert running(stage) == {vmid: node for vmid, node in HOME.items() if vmid != 101}
    assert not stage.manager["node_request"]


KEPT = {
    "a device": ("hostpci0: 0000:01:00.0\n", "hostpci0 is a passed-through host device"),
    "an ISO": ("ide2: local:iso/a.iso,media=cdrom\n", "ide2 holds an ISO image on local storage"),
    "a backup": ("lock: backup\n", "the guest is locked (backup)"),
    "no room": (f"memory: {2**20}\n", "not enough capacity on pve01"),
}


@pytest.mark.parametrize("managed", [False, True], ids=["plain", "under HA"])
@pytest.mark.parametrize("kept", KEPT)
def test_who_cannot_leave_keeps_everybody_until_that_is_seen_to(stage: DrainStage, kept: str, managed: bool) -> None:
    line, why = KEPT[kept]
    stage.cluster.vm(105, "pve02", CONF.format(105).replace("memory: 512\n", "") + line, status="running")
    if managed:
        stage.cluster.add("vm:105", "pve02")

    refused = plan(stage, Drain("pve02"))
    allowed = plan(stage, Drain("pve02", stop_rest=True))

    assert refused.refusals == ("DRN-E-0001:pve02",)
    (row,) = [one for one in refused.guests if one.guest == 105]
    assert row.why.startswith(why)
    assert (allowed.refusals == ()) == (kept != "a backup")


@pytest.mark.slow
def test_what_cannot_leave_is_shut_down_for_the_time_and_started_again(stage: DrainStage) -> None:
    for vmid in (105, 106):
        stage.cluster.vm(vmid, "pve02", f"{CONF.format(vmid)}hostpci0: 0000:01:00.0\n", status="running")
    stage.cluster.add("vm:106", "pve02", failback="0")

    assert run(stage, Drain("pve02", stop_rest=True)).state is RunState.DONE
    assert {105, 106}.isdisjoint(running(stage))
    assert all(vmid in stage.world["pve02"].vms for vmid in (105, 106))

    report = run(stage, undrain_from_journals(journal_copies.read_runs(stage.process("later").site()).runs, "pve02"), 2)

    assert report.state is RunState.DONE, report.steps
    assert {vmid: running(stage)[vmid] for vmid in (105, 106)} == {105: "pve02", 106: "pve02"}
    assert "\tstate started\n\tfailback 0" in stage.cluster.ha.resources


def test_an_iso_of_the_node_is_taken_out_where_that_is_allowed(stage: DrainStage) -> None:
    stage.cluster.vm(105, "pve02", f"{CONF.format(105)}ide2: local:iso/a.iso,media=cdrom\n", status="running")

    report = run(stage, Drain("pve02", eject=True))

    assert report.state is RunState.DONE, report.steps
    assert running(stage)[105] != "pve02"
    assert report.next[1].endswith("qm set 105 --ide2 local:iso/a.iso,media=cdrom")


def test_a_machine_with_the_nodes_own_processor_goes_to_its_like_alone(stage: DrainStage) -> None:
    stage.cluster.vm(105, "pve02", f"{CONF.format(105)}cpu: host,flags=+aes\n", status="running")
    stage.world.models = {"pve01": "Xeon 2"}  # type: ignore[attr-defined]
    assert {one.target for one in plan(stage, Drain("pve02")).guests if one.guest == 105} == {"pve03"}

    stage.world.models["pve03"] = "Xeon 2"  # type: ignore[attr-defined]
    (row,) = [one for one in plan(stage, Drain("pve02")).guests if one.guest == 105]
    assert row.why == "the VM has CPU type host, and pve01 has a different CPU: Xeon 2 instead of Xeon 1"


def test_a_guest_that_a_strict_rule_holds_cannot_leave(stage: DrainStage) -> None:
    stage.cluster.node_affinity("here", "vm:103", "pve02", strict=True)

    (row,) = [one for one in plan(stage, Drain("pve02")).guests if one.guest == 103]
    assert row.why == "a strict HA rule or group allows only pve02 (rule here)"


def test_guests_that_are_kept_apart_need_a_node_each(stage: DrainStage) -> None:
    for vmid, node in ((120, "pve01"), (121, "pve03")):
        stage.cluster.vm(vmid, node, CONF.format(vmid), status="running")
        stage.cluster.add(f"vm:{vmid}", node)
    stage.cluster.resource_affinity("apart", "negative", "vm:103,vm:120,vm:121")

    (row,) = [one for one in plan(stage, Drain("pve02")).guests if one.guest == 103]
    assert row.why == "a resource affinity rule keeps vm:103 apart from vm:120 on pve01, vm:121 on pve03 (rule apart)"


def test_what_ha_will_need_is_left_free(stage: DrainStage) -> None:
    """Each of the other nodes could take 40 GiB. HA's guest needs 30 on the one that HA chooses."""
    stage.cluster.vm(105, "pve02", big(30), status="running")
    stage.cluster.add("vm:105", "pve02")
    stage.cluster.vm(106, "pve02", big(30), status="running")
    fits = plan(stage, Drain("pve02"))

    assert fits.refusals == ()
    assert {one.target for one in fits.guests if one.guest in (105, 106)} == {"pve01", "pve03"}

    stage.cluster.vm(107, "pve02", big(15), status="running")
    assert plan(stage, Drain("pve02")).refusals == ("DRN-E-0001:pve02",)


def test_where_ha_would_fill_a_small_node_it_is_said_what_would_help(stage: DrainStage) -> None:
    """It goes by the number of guests: pve03 has one, which is large; pve01 has three small ones."""
    for vmid, node, gib in ((111, "pve01", 1), (112, "pve01", 1), (120, "pve03", 40), (105, "pve02", 20)):
        stage.cluster.vm(vmid, node, big(gib), status="running")
    stage.cluster.add("vm:105", "pve02")
    stage.world["pve03"].memory = 8 * 2**30
    refused = plan(stage, Drain("pve02"))

    (row,) = [one for one in refused.guests if one.guest == 105]
    assert row.why.startswith(
        "HA would choose pve03 as the target, which is not possible: not enough capacity on pve03"
    )
    (finding,) = refused.blocking_findings
    assert finding.evidence == ("the basic HA scheduler only counts guests; with crs: ha=static, HA could place 105",)

    stage.cluster.ha.datacenter = "crs: ha=static\n"
    helped = plan(stage, Drain("pve02"))
    assert (helped.refusals, {one.target for one in helped.guests if one.guest == 105}) == ((), {"pve01"})


def test_where_ha_goes_by_load_the_plan_names_a_node_and_says_that_it_may_be_another(stage: DrainStage) -> None:
    stage.cluster.ha.datacenter = "crs: ha=dynamic\n"

    (row,) = [one for one in plan(stage, Drain("pve02")).guests if one.guest == 103]

    assert row.target
    assert row.why == "HA may choose another node, depending on the current load"


MOVED = {
    "it would have left": ("", Drain("pve02")),
    "it would have been shut down": ("hostpci0: 0000:01:00.0\n", Drain("pve02", stop_rest=True)),
    "its ISO would have been taken out": ("ide2: local:iso/a.iso,media=cdrom\n", Drain("pve02", eject=True)),
}


@pytest.mark.slow
@pytest.mark.parametrize("how", MOVED)
def test_a_guest_that_ha_has_moved_since_the_plan_is_left_where_it_is(stage: DrainStage, how: str) -> None:
    """Dynamic balancing asks nobody. What kept the guest was seen to by somebody."""
    line, procedure = MOVED[how]
    stage.cluster.ha.datacenter = "crs: ha=dynamic\n"
    stage.cluster.vm(105, "pve02", CONF.format(105) + line, status="running")
    stage.cluster.add("vm:105", "pve02")
    process, moved = stage.process("one"), []
    planned = planning.plan(procedure, process.site().observe(procedure.reads), ())

    def balances(_moment: int) -> None:
        if not moved and (not line or list(stage.root.glob("nodes/*/pvefleet/runs/*/journal"))):
            moved.append(105)
            stage.go("vm:105", "pve01")

    process.at_moment = balances
    report = runs.start(planned, process.site(), "20261121-032104-0001")

    assert moved
    assert report.state is RunState.DONE, report.steps
    assert running(stage)[105] == "pve01"
    assert "pve02" not in running(stage).values()
    assert not [line for _, line in stage.asked if "105" in line], "nobody has touched it"


@pytest.mark.parametrize("procedure", [Drain("pve02"), Drain("pve02", stop_rest=True)], ids=["plain", "stop-rest"])
def test_a_guest_that_ha_is_moving_away_already_is_waited_for(stage: DrainStage, procedure: Drain) -> None:
    """So it is right after the undrain of another node."""
    stage.cluster.vm(103, "pve02", f"{CONF.format(103)}lock: migrate\n", status="running")
    stage.manager["service_status"]["vm:103"] |= {"state": "migrate", "target": "pve01"}

    planned = plan(stage, procedure)

    (row,) = [one for one in planned.guests if one.guest == 103]
    assert (planned.refusals, row.target, row.how) == ((), "pve01", "live, by HA")


@pytest.mark.parametrize("how", ["disarmed", "no manager"])
def test_nothing_is_moved_while_ha_takes_no_orders(stage: DrainStage, how: str) -> None:
    if how == "disarmed":
        stage.cluster.ha.manager["disarm"] = {"mode": "freeze", "state": "disarmed"}
    else:
        stage.cluster.ha.manager_age = 300

    assert "DRN-E-0002:lab" in plan(stage, Drain("pve02")).refusals
    assert "DRN-E-0002:lab" in plan(stage, Undrain("pve02")).refusals


def test_no_guest_goes_to_a_node_that_is_in_maintenance_itself(stage: DrainStage) -> None:
    stage.cluster.maintenance("pve03")

    assert {one.target for one in plan(stage, Drain("pve02")).guests if one.target} == {"pve01"}


def test_a_node_takes_no_guest_from_the_moment_that_its_maintenance_is_asked_for(stage: DrainStage) -> None:
    """Its agent takes a round to take that up; until then the manager calls it online."""
    stage.manager["node_request"] = {"pve03": {"maintenance": 1}}

    facts = stage.process("one").site().observe(Drain.reads)

    assert [accepts_guests(facts, node=node).met for node in ("pve01", "pve03")] == [True, False]


def test_whom_somebody_has_moved_since_stays_there(stage: DrainStage) -> None:
    assert run(stage, Drain("pve02")).state is RunState.DONE
    stage.place(100, "pve01", "pve03")

    back = undrain_from_journals(journal_copies.read_runs(stage.process("later").site()).runs, "pve02")

    rows = {one.guest: (one.target, one.why) for one in plan(stage, back).guests}
    assert rows == {100: ("", "the guest was moved to pve03 after the drain"), 102: ("pve02", ""), 103: ("pve02", "")}


@pytest.mark.slow
def test_a_second_undrain_has_nothing_left_to_bring_back(stage: DrainStage) -> None:
    assert run(stage, Drain("pve02")).state is RunState.DONE
    assert (
        run(
            stage, undrain_from_journals(journal_copies.read_runs(stage.process("later").site()).runs, "pve02"), 2
        ).state
        is RunState.DONE
    )

    assert undrain_from_journals(journal_copies.read_runs(stage.process("third").site()).runs, "pve02") == Undrain(
        "pve02"
    )


def test_maintenance_that_somebody_ends_meanwhile_is_told(stage: DrainStage) -> None:
    """HA has no other node for its guest; somebody gives up waiting, by the native command."""
    stage.held.add("vm:103")
    stage.later(60.0, lambda: stage.maintain("pve02", begins=False))

    report = run(stage, Drain("pve02"))

    assert report.state is RunState.PARTLY
    assert {one.id: one.why for one in report.steps}[
        "left/pve02"
    ] == "maintenance mode on pve02 was disabled outside this run"
    assert running(stage)[100] != "pve02", "the others have left all the same"


@pytest.mark.sweep
def test_killed_at_any_moment_and_resumed_everybody_has_left(tmp_path: Path) -> None:
    def begin(process: Process) -> None:
        procedure = Drain("pve02")
        planned = planning.plan(procedure, process.site().observe(procedure.reads), ())
        runs.start(planned, process.site(), "20261121-032104-0001")

    def check(stage: DrainStage, moment: int) -> None:
        report = take_up(stage.process("two"), Drain)
        if report is not None:
            assert report.state is RunState.DONE, (moment, report.steps)
            assert "pve02" not in running(stage).values(), moment
        assert running(stage).keys() == {100, 102, 103, 110}, moment

    branches.sweep(tmp_path, cluster, begin, check)


def killed_after(stage: DrainStage, step: str) -> None:
    process = stage.process("one")

    def dies(_moment: int) -> None:
        if any(event.step == step and event.phase == "done" for event in process.events):
            process.die()

    process.at_moment = dies
    planned = planning.plan(Drain("pve02"), process.site().observe(Drain.reads), ())
    with pytest.raises(Killed):
        runs.start(planned, process.site(), "20261121-032104-0001")


def test_cleaned_the_node_is_in_service_again(stage: DrainStage) -> None:
    killed_after(stage, "maintenance/pve02")

    report = take_up(stage.process("two"), Drain, runs.clean, sweep="cleaned")

    assert report is not None
    assert report.state is RunState.CLEANED
    assert not stage.manager["node_request"]


def test_taken_back_everybody_is_home(stage: DrainStage) -> None:
    killed_after(stage, "left/pve02")

    report = take_up(stage.process("two"), Drain, runs.undo, sweep="undone")

    assert report is not None
    assert report.state is RunState.UNDONE, report.steps
    stage.pass_time(60)
    assert running(stage) == {vmid: node for vmid, node in HOME.items() if vmid != 101}


def test_what_ha_once_said_of_a_node_counts_no_more_where_nobody_manages(stage: DrainStage) -> None:
    """The last guest has left HA long ago, while pve03 was away."""
    stage.cluster.ha.resources, stage.cluster.ha.manager_age = "", 10**6
    stage.manager["service_status"] = {}
    stage.manager["node_status"] |= {"pve03": "unknown"}

    assert {one.target for one in plan(stage, Drain("pve02")).guests if one.target} == {"pve01", "pve03"}


def test_maintenance_mode_is_known_without_the_workstation_and_the_node_that_enabled_it(stage: DrainStage) -> None:
    def kill_after_the_request(_: int) -> None:
        if any("node-maintenance enable" in line for _, line in stage.asked):
            process.die()

    process = stage.process("drain", at_moment=kill_after_the_request)
    planned = planning.plan(Drain("pve02"), process.site().observe(Drain("pve02").reads), ())
    with pytest.raises(Killed):
        runs.start(planned, process.site(), "20261121-032104-0001")
    (acting,) = {node for node, line in stage.asked if "node-maintenance enable" in line}
    shutil.rmtree(stage.root / "nodes" / acting / "pvefleet")

    (known,) = journal_copies.read_runs(stage.process("elsewhere").site()).runs

    assert [step.id for lane in runs.revert_lanes(known, Drain("pve02")) for step in lane.steps] == ["service/pve02"]
