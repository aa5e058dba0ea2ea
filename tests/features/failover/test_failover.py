"""Tests guest.failover in memory, including kills, resumes, undos and the return of the dead node at any point."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.errors import UnreachableReason
from pvefleet.core.findings.failover import HA_NOT_RECOVERING, REPLICA_DATED_AFTER_FAILURE
from pvefleet.engine import journal_copies, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import RunState
from pvefleet.engine.run_report import build_run_report
from pvefleet.features.failover.decide import FailoverOptions, StartPolicy
from pvefleet.features.failover.procedure import Failover
from tests.support import kill_sweep
from tests.support.failover_stage import make_proof, stage_with_dead_node
from tests.support.failover_world import make_failover_world
from tests.support.in_memory.process import Killed
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.machine_states import machine_states_answer
from tests.support.scenarios.failover import (
    FAILOVER,
    ORIGINAL_PLACEMENT,
    RUN,
    assert_resume_completes_failover,
    disabled_jobs,
    make_failover_stage,
    plan_failover,
    resume_failover,
    run_failover,
    step_reasons,
)


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return make_failover_stage(tmp_path / "stage")


@pytest.mark.slow
@pytest.mark.parametrize("accepted", [False, True])
def test_an_unreachable_cluster_member_blocks_a_failover_until_that_is_accepted(tmp_path: Path, accepted: bool) -> None:
    """pve04 is a member but unreachable over SSH. It may run guest 100 or have a newer replica of it."""
    world = make_failover_world(4)
    world.guest(100, {"pve03": 120, "pve04": 10})
    world["pve04"].unreachable = UnreachableReason.TIMEOUT
    process = stage_with_dead_node(tmp_path / "stage", world).process("one")

    plan = plan_failover(
        process, FAILOVER, *([Accept("FOV-W-0024", "pve04", "seen by its console")] if accepted else [])
    )

    assert plan.report.refusals == (() if accepted else ("FOV-W-0024:pve04",))
    if accepted:
        assert runs.start(plan, process.run_context(), RUN).state is RunState.DONE


@pytest.mark.slow
def test_failover_starts_guests_from_replicas_and_disables_replication_to_the_dead_node(stage: Stage) -> None:
    process = stage.process("one")
    plan = plan_failover(process)
    assert plan.report.confirmation == "pve02 is off, accept data loss"
    assert {row.guest: (row.target, row.lost, row.lost_at_most) for row in plan.report.guests} == {
        100: ("pve03", 120, 720),
        101: ("pve03", 60, 660),
        102: ("", None, None),
    }

    report = runs.start(plan, process.run_context(), RUN)

    assert report.state is RunState.DONE
    assert stage.world.running_on == {100: "pve03", 101: "pve03"}
    assert stage.world.owners == {100: "pve03", 101: "pve03", 102: "pve02"}
    assert disabled_jobs(stage) == {"100-0", "101-0"}, "the job to pve01 stays enabled"
    starts = [line for _, line in stage.commands_run if " start " in line]
    assert starts == ["qm start 101", "qm start 100"]
    assert any("102" in line for line in report.next)


@pytest.mark.slow
@pytest.mark.parametrize("with_replica", [False, True])
def test_the_failover_advises_the_salvage_only_for_replicated_guests(tmp_path: Path, with_replica: bool) -> None:
    world = make_failover_world()
    world.vm(100, "pve02", "scsi0: nas:100/vm-100-disk-0.qcow2\nonboot: 1\n")
    if with_replica:
        world.guest(101, {"pve03": 60})
    for name in ("pve01", "pve03"):
        table = "Name Type Status Total Used Available %\nnas nfs active 9 1 8 1%\nlocal-zfs zfspool active 9 1 8 1%\n"
        world[name].overrides["room-storages"] = (0, table, "")

    advice = run_failover(stage_with_dead_node(tmp_path / "stage", world).process("one")).next

    assert any(line.endswith("guest.failback pve02") for line in advice)
    assert any("guest.salvage" in line for line in advice) == with_replica


def test_the_time_of_the_power_off_limits_the_worst_case_loss(stage: Stage) -> None:
    with_known_time = replace(FAILOVER, wish=replace(FAILOVER.wish, died=stage.now - 3600))
    report = plan_failover(stage.process("one"), with_known_time).report

    assert report.impact[-1] == "worst-case data loss: 120 s of writes (VM 100)"
    assert "FOV-I-0023" not in [finding.code for finding in report.findings]


def test_the_failover_confirmation_says_so_when_the_data_loss_is_unknown(stage: Stage) -> None:
    stage.world.guest(103, {"pve03": -40})
    stage.world.ha.lrm_statuses.pop("pve02")

    report = plan_failover(
        stage.process("one"), FAILOVER, Accept(REPLICA_DATED_AFTER_FAILURE, "103", "it is a test machine")
    ).report

    assert report.confirmation == "pve02 is off, accept unknown data loss"


@pytest.mark.slow
def test_a_failover_with_forced_quorum_advises_cluster_compare_afterwards(stage: Stage) -> None:
    stage.world.expected = 2

    assert any("fab cluster.compare" in line for line in run_failover(stage.process("one")).next)


@pytest.mark.slow
def test_a_failover_report_rebuilt_from_the_journal_matches_the_original(stage: Stage) -> None:
    report = run_failover(stage.process("one"))

    (known,) = journal_copies.read_runs(stage.process("two").run_context()).runs
    procedure = known.options_as(Failover)
    later = build_run_report(known.header, known.entries, runs.lanes_of(known.header, procedure), procedure)

    assert later.guests == report.guests != ()
    assert all(row.or_more for row in later.guests), "the power-off time was not given"
    assert later.next == (
        "left on pve02 and down, unless recovered by HA: guest 102",
        "these replication jobs stay disabled to protect unreplicated data on their targets: 100-0, 101-0",
        "fab cluster.status",
    ), "only the status knows how far the rescue has come since"
    assert set(later.next[1:]) < set(report.next)


@pytest.mark.slow
def test_failover_reports_a_guest_that_fails_to_start_and_starts_the_others(stage: Stage) -> None:
    stage.world.obstacles["start", 101] = "no such bridge"

    report = run_failover(stage.process("one"))

    assert report.state is RunState.STUCK
    assert stage.world.running_on == {100: "pve03"}
    assert "guest 101 failed to start: no such bridge" in report.steps[-2].why

    stage.world.obstacles.clear()
    stage.run("pve03", "qm start 101")
    resumed = resume_failover(stage.process("two"))
    assert resumed is not None
    assert resumed.state is RunState.DONE


@pytest.mark.slow
def test_failover_does_not_count_a_vm_with_an_io_error_as_running(stage: Stage) -> None:
    stage.world["pve03"].overrides["machine-states"] = machine_states_answer({100: "running", 101: "io-error"})

    report = run_failover(stage.process("one"))

    assert (report.state, report.exit_code) == (RunState.PARTLY, 21)
    assert any(step.phase == "stuck" and "the QEMU status of VM 101 is io-error" in step.why for step in report.steps)
    assert not journal_copies.read_runs(stage.process("two").run_context()).leases


@pytest.mark.slow
def test_failover_sets_an_ha_guest_to_ignored_when_no_crm_is_active(stage: Stage) -> None:
    stage.world.ha.resources = "vm: 100\n\tstate started\n\n"
    stage.world.stop_crms()
    accept = Accept(HA_NOT_RECOVERING, "100", "the manager is gone")
    refused = plan_failover(stage.process("one")).report
    assert refused.refusals == ()
    assert [row.guest for row in refused.guests if row.target] == [101]

    report = run_failover(stage.process("two"), FAILOVER, accept)

    assert report.state is RunState.DONE
    assert stage.world.running_on == {100: "pve03", 101: "pve03"}
    assert ("pve01", "ha-manager set vm:100 --state ignored") in stage.commands_run


@pytest.mark.slow
def test_undoing_a_failover_returns_an_ignored_guest_to_ha_management(stage: Stage) -> None:
    stage.world.ha.resources = "vm: 100\n\tstate started\n\n"
    stage.world.stop_crms()
    stage.world.obstacles = {("start", vmid): "no such bridge" for vmid in (100, 101)}
    run_failover(stage.process("one"), FAILOVER, Accept(HA_NOT_RECOVERING, "100", "the manager is gone"))
    assert "state ignored" in stage.world.ha.resources

    report = resume_failover(stage.process("two"), runs.undo, sweep="undone")

    assert report is not None
    assert report.state is RunState.UNDONE
    assert stage.world.ha.resources == "vm: 100\n\tstate started\n\n"


@pytest.mark.slow
def test_undo_does_not_move_back_a_guest_whose_writes_a_later_snapshot_hides(stage: Stage) -> None:
    """The ZFS property ``written`` counts from the newest snapshot, so any later snapshot resets it to zero."""
    stage.world.obstacles["start", 101] = "no such bridge"
    run_failover(stage.process("one"))
    stage.world["pve03"].vms[100] = "stopped"
    stage.world.pools.snapshot("vm-100-disk-0", "nightly", 0.0, "pve03")

    report = resume_failover(stage.process("two"), runs.undo, sweep="undone")

    assert report is not None
    assert "guest 100 may have run on pve03, because rpool/data/vm-100-disk-0 has changed" in step_reasons(report)
    assert stage.world.owners == {100: "pve03", 101: "pve03", 102: "pve02"}


@pytest.mark.slow
@pytest.mark.parametrize(("seconds", "state"), [(120.0, RunState.DONE), (100_000.0, RunState.STUCK)])
def test_failover_waits_for_a_stale_replication_lock_but_not_indefinitely(
    stage: Stage, seconds: float, state: RunState
) -> None:
    stage.leave_stale_lock("file-replication_cfg", expires_after=seconds)

    report = run_failover(stage.process("one"))

    assert report.state is state
    assert ("got lock request timeout" in step_reasons(report)) == (state is RunState.STUCK)
    assert bool(stage.world.running_on) == (state is RunState.DONE)


FAILURE_BY_COMMAND = {
    "zfs rollback .*vm-100-": "guest 100 was not moved from pve02: it is busy (exit status 1)",
    "mv -n .*/100.conf": (
        "guest 100 was not moved from pve02: could not move the configuration file: it is busy (exit status 1)"
    ),
    "qm unlock 100": "guest 100 failed to start: VM is locked (backup) (exit status 255)",
}


@pytest.mark.slow
@pytest.mark.parametrize("command", FAILURE_BY_COMMAND)
def test_failover_reports_a_guest_whose_command_fails_and_recovers_the_others(stage: Stage, command: str) -> None:
    stage.world.shared.confs[("pve02", "qemu", 100)] += "lock: backup\n"
    hook, mv = stage.fail(command, code=1), stage.root / "shims" / "mv"
    mv.write_text(
        f'#!/bin/sh\n! echo "mv $*" | grep -q "{command}" || {{ echo "it is busy" >&2; exit 1; }}\nexec /bin/mv "$@"\n'
    )
    mv.chmod(0o755)

    report = run_failover(stage.process("one"))

    assert report.state is RunState.STUCK
    assert step_reasons(report).endswith(FAILURE_BY_COMMAND[command])
    assert stage.world.running_on == {101: "pve03"}
    assert stage.world.owners[100] == ("pve03" if "unlock" in command else "pve02")

    hook.remove()
    mv.unlink()
    cleaned = resume_failover(stage.process("two"), runs.clean, sweep="cleaned")
    assert cleaned is not None
    assert cleaned.state is RunState.CLEANED
    if "unlock" not in command:
        again = plan_failover(stage.process("three"), replace(FAILOVER, begun="2"))
        assert runs.start(again, stage.process("three").run_context(), f"{RUN}2").state is RunState.DONE
        assert stage.world.running_on == {100: "pve03", 101: "pve03"}


@pytest.mark.slow
def test_failover_removes_a_stale_backup_lock_before_starting_the_guest(stage: Stage) -> None:
    stage.world.shared.confs[("pve02", "qemu", 101)] += "lock: backup\n"

    assert run_failover(stage.process("one")).state is RunState.DONE

    lines = [line for _, line in stage.commands_run if line.endswith(" 101")]
    assert lines == ["qm unlock 101", "qm start 101"]


def test_the_failover_plan_shows_that_a_missing_iso_is_ejected_before_the_start(stage: Stage) -> None:
    stage.world.shared.confs[("pve02", "qemu", 101)] += "ide2: local:iso/debian.iso,media=cdrom\n"

    plan = plan_failover(stage.process("one")).report

    (command,) = next(step.commands for step in plan.steps if step.id == "start/1")
    assert command == ("pve03: if local:iso/debian.iso is missing: qm set 101 --ide2 none,media=cdrom; qm start 101")


@pytest.mark.slow
def test_failover_with_start_policy_none_moves_guests_without_starting_them(stage: Stage) -> None:
    report = run_failover(
        stage.process("one"), Failover(FailoverOptions("pve02", start=StartPolicy.NONE), FAILOVER.off)
    )

    assert (report.state, stage.world.running_on) == (RunState.DONE, {})
    assert stage.world.owners == {100: "pve03", 101: "pve03", 102: "pve02"}


@pytest.mark.slow
def test_failover_honors_the_startup_delay_of_the_previously_started_guest(stage: Stage) -> None:
    stage.world.shared.confs[("pve02", "qemu", 101)] = (
        "name: db\nscsi0: local-zfs:vm-101-disk-0,size=4G\nonboot: 1\nstartup: order=1,up=60\n"
    )
    start_times: dict[int, float] = {}
    stage.after("^qm start", lambda call: start_times.update({int(call.argv[2]): stage.now}))

    assert run_failover(stage.process("one")).state is RunState.DONE

    assert 60 <= start_times[100] - start_times[101] < 90


REFUSALS: dict[str, tuple[Callable[[Stage], object], str]] = {
    "a sign of life": (
        lambda stage: setattr(stage, "proofs", (make_proof("pve02", suffices=False),)),
        "EVD-E-0001:pve02",
    ),
    "a member": (lambda stage: stage.power_on("pve02"), "FOV-E-0001:pve02"),
    "nobody looked": (lambda stage: setattr(stage, "proofs", (make_proof("pve07"),)), "FOV-E-0002:pve02"),
    "no quorum": (lambda stage: stage.world.kill("pve03"), "FOV-E-0003:lab"),
    "views differ": (
        lambda stage: stage.world.own.update({"pve03": type(stage.world.shared)()}),
        "FOV-E-0004:lab",
    ),
}


@pytest.mark.parametrize("case", REFUSALS)
def test_failover_refuses_with_an_unacceptable_finding_when_a_precondition_fails(stage: Stage, case: str) -> None:
    cause_problem, code = REFUSALS[case]
    cause_problem(stage)

    report = plan_failover(stage.process("one")).report

    assert report.refusals[0] == code
    assert not any(finding.acceptable for finding in report.findings if finding.code == code.partition(":")[0])


def test_failover_is_refused_when_no_guest_can_be_moved(tmp_path: Path) -> None:
    world = make_failover_world()
    world.guest(102, {})
    process = stage_with_dead_node(tmp_path / "stage", world).process("one")

    assert plan_failover(process).report.refusals == ("no guest of pve02 can be failed over",)


def count_kill_points(directory: Path) -> int:
    undisturbed = make_failover_stage(directory / "calm").process("one")
    run_failover(undisturbed)
    return undisturbed.kill_points_passed


def check_undo(stage: Stage, kill_point: int) -> None:
    started = bool(stage.world.running_on)
    report = resume_failover(stage.process("two"), runs.undo, sweep="undone")
    if started:
        assert report is None or report.state is not RunState.UNDONE, kill_point
        assert stage.world.owners == {**ORIGINAL_PLACEMENT, 100: "pve03", 101: "pve03"}, (
            "a guest that has run is not moved back"
        )
        return
    assert stage.world.owners == ORIGINAL_PLACEMENT, kill_point
    assert disabled_jobs(stage) == set(), kill_point


def check_resume_after_node_returns(stage: Stage, kill_point: int) -> None:
    """Resume after the dead node has returned. It keeps the guests that were not moved, and no guest runs twice."""
    stage.world.add_disks(102)
    stage.power_on("pve02")
    stage.advance_time(10)
    resume_failover(stage.process("two"), sweep="resumed with the dead node back")
    stage.advance_time(10)
    assert stage.world.running_on.keys() <= stage.world.owners.keys(), kill_point
    assert all(stage.world.owners[vmid] == node for vmid, node in stage.world.running_on.items()), kill_point
    assert 102 in stage.world.running_on, kill_point


CHECKS = {
    "resumed": assert_resume_completes_failover,
    "undone": check_undo,
    "returned": check_resume_after_node_returns,
}


@pytest.mark.sweep
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("check", CHECKS)
def test_a_failover_killed_at_any_point_is_resumed_or_undone_without_a_guest_running_twice(
    tmp_path: Path, check: str
) -> None:
    def check_after_kill(stage: Stage, kill_point: int) -> None:
        CHECKS[check](stage, kill_point)

    kill_sweep.sweep(tmp_path, make_failover_stage, run_failover, check_after_kill)


@pytest.mark.slow
def test_a_failover_killed_after_moving_some_guests_moves_the_rest_on_resume(tmp_path: Path) -> None:
    """The node that rolled back a guest's disks moves that guest, and another node moves the other guests."""
    for moment in range(20, count_kill_points(tmp_path)):
        stage = make_failover_stage(tmp_path / f"killed-{moment}")
        with pytest.raises(Killed):
            run_failover(stage.process("one", kill_at=moment))
        if len({stage.world.owners[100], stage.world.owners[101]}) == 2:
            break

    assert_resume_completes_failover(stage, moment)


@pytest.mark.slow
def test_a_failover_of_fifty_guests_takes_as_many_round_trips_as_one_of_two(tmp_path: Path) -> None:
    kill_point_counts = set()
    for count in (2, 50):
        world = make_failover_world()
        for vmid in range(100, 100 + count):
            world.guest(vmid, {"pve03": 60})
        stage = stage_with_dead_node(tmp_path / str(count), world)
        process = stage.process("one")
        assert run_failover(process).state is RunState.DONE
        assert len(stage.world.running_on) == count
        kill_point_counts.add(process.kill_points_passed)

    assert len(kill_point_counts) == 1, kill_point_counts
