"""guest.failover in memory: killed, resumed, undone, with the dead node coming back at any moment."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.cluster.run import RunState
from pvefleet.core.errors import UnreachableReason
from pvefleet.engine import journal_copies, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.run_report import build_run_report
from pvefleet.failover.decide import FailoverOptions, StartPolicy
from pvefleet.failover.procedure import Failover
from pvefleet.findings.failover import HA_NOT_RECOVERING, REPLICA_DATED_AFTER_FAILURE
from tests.support import branches
from tests.support.failover_stage import FailoverStage, does, proof
from tests.support.failover_world import FailoverWorld
from tests.support.machine_states import machine_states_answer
from tests.support.scenarios.failover import (
    FAILOVER,
    HOME,
    RUN,
    jobs_off,
    planned,
    resumed,
    said,
    staged,
    start,
    take_up,
)
from tests.support.stage import Killed


@pytest.fixture
def stage(tmp_path: Path) -> FailoverStage:
    return staged(tmp_path / "stage")


@pytest.mark.parametrize("accepted", [False, True])
def test_a_member_that_does_not_answer_may_know_better(tmp_path: Path, accepted: bool) -> None:
    """pve04 is in the cluster, and its sshd is not: it may run guest 100, or have a newer copy of it."""
    world = FailoverWorld(4)
    world.guest(100, {"pve03": 120, "pve04": 10})
    world["pve04"].unreachable = UnreachableReason.TIMEOUT
    process = FailoverStage(tmp_path / "stage", world, does).process("one")

    plan = planned(process, FAILOVER, *([Accept("FOV-W-0024", "pve04", "seen by its console")] if accepted else []))

    assert plan.report.refusals == (() if accepted else ("FOV-W-0024:pve04",))
    if accepted:
        assert runs.start(plan, process.site(), RUN).state is RunState.DONE


def test_guests_run_on_from_their_copies_and_nothing_of_the_dead_node_is_overwritten(stage: FailoverStage) -> None:
    process = stage.process("one")
    plan = planned(process)
    assert plan.report.confirmation == "pve02 is off, accept data loss"
    assert {one.guest: (one.target, one.lost, one.lost_at_most) for one in plan.report.guests} == {
        100: ("pve03", 120, 720),
        101: ("pve03", 60, 660),
        102: ("", None, None),
    }

    report = runs.start(plan, process.site(), RUN)

    assert report.state is RunState.DONE
    assert stage.runs == {100: "pve03", 101: "pve03"}
    assert stage.places == {100: "pve03", 101: "pve03", 102: "pve02"}
    assert jobs_off(stage) == {"100-0", "101-0"}, "the one to pve01 goes on"
    starts = [line for _, line in stage.asked if " start " in line]
    assert starts == ["qm start 101", "qm start 100"]
    assert any("102" in line for line in report.next)


def test_the_time_of_the_power_off_limits_the_worst_case_loss(stage: FailoverStage) -> None:
    at_once = replace(FAILOVER, wish=replace(FAILOVER.wish, died=stage.now - 3600))
    report = planned(stage.process("one"), at_once).report

    assert report.impact[-1] == "worst-case data loss: 120 s of writes (VM 100)"
    assert "FOV-I-0023" not in [one.code for one in report.findings]


def test_a_loss_that_nobody_knows_is_agreed_to_as_such(stage: FailoverStage) -> None:
    stage.cluster.guest(103, {"pve03": -40})
    stage.cluster.ha.agents.pop("pve02")

    report = planned(
        stage.process("one"), FAILOVER, Accept(REPLICA_DATED_AFTER_FAILURE, "103", "it is a test machine")
    ).report

    assert report.confirmation == "pve02 is off, accept unknown data loss"


def test_quorum_that_was_forced_is_told_of_when_it_is_done(stage: FailoverStage) -> None:
    stage.world.expected = 2

    assert any("fab cluster.compare" in line for line in start(stage.process("one")).next)


def test_whoever_looks_at_the_run_later_reads_the_same(stage: FailoverStage) -> None:
    report = start(stage.process("one"))

    (known,) = journal_copies.read_runs(stage.process("two").site()).runs
    procedure = runs.procedure_of(known.header, Failover)
    later = build_run_report(known.header, known.entries, runs.lanes_of(known.header, procedure), procedure)

    assert later.guests == report.guests != ()
    assert all(one.or_more for one in later.guests), "nobody said when the node went off"
    assert later.next == report.next != ()


@pytest.mark.slow
def test_one_guest_that_does_not_start_keeps_nobody_and_is_named(stage: FailoverStage) -> None:
    stage.fails(101)

    report = start(stage.process("one"))

    assert report.state is RunState.STUCK
    assert stage.runs == {100: "pve03"}
    assert "guest 101 failed to start: no such bridge" in report.steps[-2].why

    stage.fails()
    stage.run_guest("pve03", 101)
    resumed = take_up(stage.process("two"))
    assert resumed is not None
    assert resumed.state is RunState.DONE


def test_a_machine_that_cannot_write_to_its_disk_does_not_count_as_running(stage: FailoverStage) -> None:
    stage.world["pve03"].overrides["machine-states"] = machine_states_answer({100: "running", 101: "io-error"})

    report = start(stage.process("one"))

    assert (report.state, report.exit_code) == (RunState.PARTLY, 21)
    assert any(step.phase == "stuck" and "the QEMU status of VM 101 is io-error" in step.why for step in report.steps)
    assert not journal_copies.read_runs(stage.process("two").site()).leases


def test_a_guest_under_dead_ha_is_taken_from_it_first(stage: FailoverStage) -> None:
    stage.cluster.ha.resources = "vm: 100\n\tstate started\n\n"
    accept = Accept(HA_NOT_RECOVERING, "100", "the manager is gone")
    refused = planned(stage.process("one")).report
    assert refused.refusals == ()
    assert [one.guest for one in refused.guests if one.target] == [101]

    report = start(stage.process("two"), FAILOVER, accept)

    assert report.state is RunState.DONE
    assert stage.runs == {100: "pve03", 101: "pve03"}
    assert ("pve01", "ha-manager set vm:100 --state ignored") in stage.asked


@pytest.mark.slow
def test_undone_ha_looks_after_it_again(stage: FailoverStage) -> None:
    stage.cluster.ha.resources = "vm: 100\n\tstate started\n\n"
    stage.fails(100, 101)
    start(stage.process("one"), FAILOVER, Accept(HA_NOT_RECOVERING, "100", "the manager is gone"))
    assert "state ignored" in stage.cluster.ha.resources

    report = take_up(stage.process("two"), runs.undo, sweep="undone")

    assert report is not None
    assert report.state is RunState.UNDONE
    assert stage.cluster.ha.resources == "vm: 100\n\tstate started\n\n"


@pytest.mark.slow
def test_a_guest_that_has_run_is_not_given_back_where_a_snapshot_hides_what_it_wrote(stage: FailoverStage) -> None:
    """What ZFS calls written is counted from the newest snapshot: any that is taken later makes it nothing."""
    stage.fails(101)
    start(stage.process("one"))
    stage.world["pve03"].vms[100] = "stopped"
    stage.cluster.pools.snapshot("vm-100-disk-0", "nightly", 0.0, "pve03")

    report = take_up(stage.process("two"), runs.undo, sweep="undone")

    assert report is not None
    assert "guest 100 may have run on pve03, because rpool/data/vm-100-disk-0 has changed" in said(report)
    assert stage.places == {100: "pve03", 101: "pve03", 102: "pve02"}


@pytest.mark.slow
@pytest.mark.parametrize(("seconds", "state"), [(120.0, RunState.DONE), (100_000.0, RunState.STUCK)])
def test_the_lock_of_the_jobs_is_waited_for_as_long_as_a_dead_node_can_have_it(
    stage: FailoverStage, seconds: float, state: RunState
) -> None:
    stage.leave_stale_lock("file-replication_cfg", program="pvesr", expires_after=seconds)

    report = start(stage.process("one"))

    assert report.state is state
    assert ("got lock request timeout" in said(report)) == (state is RunState.STUCK)
    assert bool(stage.runs) == (state is RunState.DONE)


ONE_FAILS = {
    "zfs rollback .*vm-100-": "guest 100 was not moved from pve02: it is busy (exit status 1)",
    "mv -n .*/100.conf": (
        "guest 100 was not moved from pve02: could not move the configuration file: it is busy (exit status 1)"
    ),
    "qm unlock 100": "guest 100 failed to start: no such bridge (exit status 255)",
}


@pytest.mark.slow
@pytest.mark.parametrize("command", ONE_FAILS)
def test_one_guest_for_which_a_command_fails_stays_and_is_named_and_the_others_run(
    stage: FailoverStage, command: str
) -> None:
    stage.cluster.shared.confs[("pve02", "qemu", 100)] += "lock: backup\n"
    stage.refuses(command)
    if "unlock" in command:
        stage.fails(100)

    report = start(stage.process("one"))

    assert report.state is RunState.STUCK
    assert said(report).endswith(ONE_FAILS[command])
    assert stage.runs == {101: "pve03"}
    assert stage.places[100] == ("pve03" if "unlock" in command else "pve02")

    stage.refuses("nothing")
    stage.fails()
    cleaned = take_up(stage.process("two"), runs.clean, sweep="cleaned")
    assert cleaned is not None
    assert cleaned.state is RunState.CLEANED
    if "unlock" not in command:
        again = planned(stage.process("three"), replace(FAILOVER, begun="2"))
        assert runs.start(again, stage.process("three").site(), f"{RUN}2").state is RunState.DONE
        assert stage.runs == {100: "pve03", 101: "pve03"}


def test_the_locks_of_tasks_that_died_with_the_node_come_off_before_the_start(stage: FailoverStage) -> None:
    stage.cluster.shared.confs[("pve02", "qemu", 101)] += "lock: backup\n"

    assert start(stage.process("one")).state is RunState.DONE

    lines = [line for _, line in stage.asked if line.endswith(" 101")]
    assert lines == ["qm unlock 101", "qm start 101"]


def test_a_medium_that_may_be_missing_is_named_in_the_plan_with_its_drive(stage: FailoverStage) -> None:
    stage.cluster.shared.confs[("pve02", "qemu", 101)] += "ide2: local:iso/debian.iso,media=cdrom\n"

    plan = planned(stage.process("one")).report

    (command,) = next(step.commands for step in plan.steps if step.id == "start/1")
    assert command == ("pve03: if local:iso/debian.iso is missing: qm set 101 --ide2 none,media=cdrom; qm start 101")


def test_where_none_is_to_start_they_only_move(stage: FailoverStage) -> None:
    report = start(stage.process("one"), Failover(FailoverOptions("pve02", start=StartPolicy.NONE), FAILOVER.off))

    assert (report.state, stage.runs) == (RunState.DONE, {})
    assert stage.places == {100: "pve03", 101: "pve03", 102: "pve02"}


def test_who_is_started_later_waits_for_as_long_as_the_one_before_says(
    stage: FailoverStage, monkeypatch: pytest.MonkeyPatch
) -> None:
    stage.cluster.shared.confs[("pve02", "qemu", 101)] = (
        "name: db\nscsi0: local-zfs:vm-101-disk-0,size=4G\nonboot: 1\nstartup: order=1,up=60\n"
    )
    began: dict[int, float] = {}
    monkeypatch.setattr(stage, "run_guest", lambda node, vmid: (run(node, vmid), began.update({vmid: stage.now})))
    run = FailoverStage.run_guest.__get__(stage)

    assert start(stage.process("one")).state is RunState.DONE

    assert 60 <= began[100] - began[101] < 90


REFUSALS: dict[str, tuple[Callable[[FailoverStage], object], str]] = {
    "a sign of life": (lambda stage: setattr(stage, "proofs", (proof("pve02", suffices=False),)), "EVD-E-0001:pve02"),
    "a member": (lambda stage: stage.come_back(), "FOV-E-0001:pve02"),
    "nobody looked": (lambda stage: setattr(stage, "proofs", (proof("pve07"),)), "FOV-E-0002:pve02"),
    "no quorum": (lambda stage: stage.world.kill("pve03"), "FOV-E-0003:lab"),
    "views differ": (
        lambda stage: stage.cluster.own.update({"pve03": type(stage.cluster.shared)()}),
        "FOV-E-0004:lab",
    ),
}


@pytest.mark.parametrize("what", REFUSALS)
def test_it_is_refused(stage: FailoverStage, what: str) -> None:
    spoil, code = REFUSALS[what]
    spoil(stage)

    report = planned(stage.process("one")).report

    assert report.refusals[0] == code
    assert not any(one.acceptable for one in report.findings if one.code == code.partition(":")[0])


def test_where_no_guest_can_go_there_is_nothing_to_agree_to(tmp_path: Path) -> None:
    world = FailoverWorld()
    world.guest(102, {})
    process = FailoverStage(tmp_path / "stage", world, does).process("one")

    assert planned(process).report.refusals == ("no guest of pve02 can be failed over",)


def length(folder: Path) -> int:
    calm = staged(folder / "calm").process("one")
    start(calm)
    return calm.moments


def undone(stage: FailoverStage, moment: int) -> None:
    started = bool(stage.runs)
    report = take_up(stage.process("two"), runs.undo, sweep="undone")
    if started:
        assert report is None or report.state is not RunState.UNDONE, moment
        assert stage.places == {**HOME, 100: "pve03", 101: "pve03"}, "a guest that has run is not given back"
        return
    assert stage.places == HOME, moment
    assert jobs_off(stage) == set(), moment


def returned(stage: FailoverStage, moment: int) -> None:
    """The node is back before anybody goes on: it has what was not taken yet, and nobody has it twice."""
    stage.come_back()
    stage.pass_time(10)
    take_up(stage.process("two"), sweep="resumed with the dead node back")
    stage.pass_time(10)
    assert stage.runs.keys() <= stage.places.keys(), moment
    assert all(stage.places[vmid] == node for vmid, node in stage.runs.items()), moment
    assert 102 in stage.runs, moment


CHECKS = {"resumed": resumed, "undone": undone, "returned": returned}


@pytest.mark.sweep
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("check", CHECKS)
def test_killed_at_any_moment(tmp_path: Path, check: str) -> None:
    def go_on(stage: FailoverStage, moment: int) -> None:
        CHECKS[check](stage, moment)
        assert stage.twice == [], moment

    branches.sweep(tmp_path, staged, start, go_on)


@pytest.mark.slow
def test_killed_when_some_are_moved_and_others_not_it_goes_on_with_those(tmp_path: Path) -> None:
    """The node that has taken disks back moves that guest, another one the others."""
    for moment in range(20, length(tmp_path)):
        stage = staged(tmp_path / f"killed-{moment}")
        with pytest.raises(Killed):
            start(stage.process("one", kill_at=moment))
        if len({stage.places[100], stage.places[101]}) == 2:
            break

    resumed(stage, moment)

    assert stage.twice == []


@pytest.mark.slow
def test_fifty_guests_take_no_more_round_trips_than_two(tmp_path: Path) -> None:
    moments_of = set()
    for count in (2, 50):
        world = FailoverWorld()
        for vmid in range(100, 100 + count):
            world.guest(vmid, {"pve03": 60})
        stage = FailoverStage(tmp_path / str(count), world, does)
        process = stage.process("one")
        assert start(process).state is RunState.DONE
        assert len(stage.runs) == count
        moments_of.add(process.moments)

    assert len(moments_of) == 1, moments_of
