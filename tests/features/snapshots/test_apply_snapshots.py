"""Tests for snapshot.apply, which creates a snapshot and prunes the old ones only if that succeeded."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.snapshots.apply import ApplySnapshots
from tests.support.in_memory.node import NOW
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.kill_points import KillPoints
from tests.support.plans import facts_for
from tests.support.scenarios.apply_snapshots import (
    APPLY,
    EXPECTED_SNAPSHOTS,
    NEW_SNAPSHOT,
    OLD_SNAPSHOTS,
    snapshots_by_guest,
    world_with_daily_snapshots,
)

RUN = "20261121-032104-0001"


def planned(process: Process, apply: ApplySnapshots = APPLY, *accepts: Accept) -> planning.Planned:
    return planning.plan(apply, facts_for(apply, process.run_context(), accepts), accepts)


def start(process: Process, apply: ApplySnapshots = APPLY, *accepts: Accept) -> RunReport:
    plan = planned(process, apply, *accepts)
    assert plan.report.refusals == ()
    return runs.start(plan, process.run_context(), RUN)


def refusal_reasons(report: RunReport) -> dict[str, str]:
    return {step.id: step.why for step in report.steps if step.phase == "refused"}


@pytest.mark.slow
def test_snapshot_apply_counts_the_new_snapshot_towards_the_retention_limit(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_with_daily_snapshots())

    assert start(stage.process("one")).state is RunState.DONE
    assert snapshots_by_guest(stage) == EXPECTED_SNAPSHOTS
    vm100_commands = [line for line in stage.guest_commands if " 100 " in line]
    assert vm100_commands == [f"qm snapshot 100 {NEW_SNAPSHOT}", f"qm delsnapshot 100 {OLD_SNAPSHOTS[0]}"]


@pytest.mark.slow
def test_snapshot_apply_keeps_the_old_snapshots_if_creating_the_new_one_fails(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_with_daily_snapshots())
    stage.world.obstacles["snapshot", 101] = "out of space"

    assert start(stage.process("one")).state is RunState.PARTLY
    assert snapshots_by_guest(stage) == EXPECTED_SNAPSHOTS | {101: OLD_SNAPSHOTS}


@pytest.mark.slow
def test_snapshot_apply_refuses_only_the_guests_on_a_nearly_full_storage(tmp_path: Path) -> None:
    cluster = world_with_daily_snapshots()
    for vmid in (100, 101):
        conf = cluster.config(vmid)
        conf.options["scsi0"] = f"local-zfs:vm-{vmid}-disk-0"
        cluster.save(vmid, conf)
    head = "Name Type Status Total Used Available %\n"
    cluster["pve02"].overrides["room-storages"] = (0, f"{head}local-zfs zfspool active 100 91 9 91.00%\n", "")
    stage = Stage(tmp_path / "stage", cluster)

    report = start(stage.process("one"))

    why = "storage local-zfs is more than 85 % full (SNT-W-0021:local-zfs)"
    assert (refusal_reasons(report), report.exit_code) == ({"create/101": why}, ExitCode.STOPPED_MIDWAY)
    assert snapshots_by_guest(stage) == EXPECTED_SNAPSHOTS | {101: OLD_SNAPSHOTS}
    assert start(stage.process("two"), APPLY, Accept("SNT-W-0021", "local-zfs", "grows today")).state is RunState.DONE
    assert snapshots_by_guest(stage)[101] == [*OLD_SNAPSHOTS[1:], f"{NEW_SNAPSHOT}-2"]


@pytest.mark.slow
def test_snapshot_apply_skips_a_guest_that_cannot_be_snapshotted_and_still_succeeds(tmp_path: Path) -> None:
    cluster = world_with_daily_snapshots()
    conf = cluster.config(101)
    conf.options["scsi1"] = "/dev/sdb"
    cluster.save(101, conf)
    stage = Stage(tmp_path / "stage", cluster)

    report = start(stage.process("one"))

    assert (report.state, report.exit_code) == (RunState.DONE, ExitCode.OK)
    assert snapshots_by_guest(stage) == EXPECTED_SNAPSHOTS | {101: OLD_SNAPSHOTS}
    findings = planned(stage.process("two")).report.findings
    assert [(finding.code, finding.evidence) for finding in findings] == [
        ("SNT-W-0032", ("101: scsi1 is the host path /dev/sdb, not a storage volume",))
    ]


@pytest.mark.slow
def test_snapshot_apply_takes_no_snapshot_of_a_guest_with_an_unparsable_config(tmp_path: Path) -> None:
    cluster = world_with_daily_snapshots()
    cluster.shared.confs[cluster.place(101)] = "what is this\n"
    stage = Stage(tmp_path / "stage", cluster)

    report = start(stage.process("one"))

    assert report.exit_code is ExitCode.STOPPED_MIDWAY
    assert refusal_reasons(report)["create/101"].startswith(
        "no snapshot is taken, because none could be pruned: the guest's configuration could not be parsed: "
    )
    assert not any(" 101 " in line for line in stage.guest_commands)


@pytest.mark.slow
def test_snapshot_apply_reports_a_snapshot_missing_on_disk_and_prunes_the_others(tmp_path: Path) -> None:
    cluster = world_with_daily_snapshots()
    conf = cluster.config(100)
    conf.options["scsi0"] = "local-zfs:vm-100-disk-0,size=4G"
    names = ["auto-daily-20261116-030000", *OLD_SNAPSHOTS]
    conf.snapshots = {
        name: {"snaptime": str(int(NOW) - 86400 * (5 - index)), "scsi0": conf.options["scsi0"]}
        for index, name in enumerate(names)
    }
    cluster.save(100, conf)
    for name in names[1:]:
        cluster.pools.snapshot("vm-100-disk-0", name, 1000.0, "pve01")
    stage = Stage(tmp_path / "stage", cluster)

    report = start(stage.process("one"))

    (refusal,) = refusal_reasons(report).items()
    assert refusal[0] == f"delete/100/{names[0]}"
    assert refusal[1].endswith(
        f"snapshot {names[0]} of guest 100 is missing on rpool/data/vm-100-disk-0 (pve01) (SNT-W-0007:100/{names[0]})"
    )
    assert snapshots_by_guest(stage) == EXPECTED_SNAPSHOTS | {100: sorted([names[0], *OLD_SNAPSHOTS[1:], NEW_SNAPSHOT])}


def test_snapshot_apply_only_running_skips_stopped_guests_and_refuses_unknown_states(tmp_path: Path) -> None:
    running = replace(
        APPLY, create=replace(APPLY.create, only_running=True), prune=replace(APPLY.prune, only_running=True)
    )
    stage = Stage(tmp_path / "stage", world_with_daily_snapshots())
    assert planned(stage.process("one"), running).report.steps == ()

    stage.world["pve02"].overrides["guest-processes"] = (1, "", "no such file")

    assert planned(stage.process("two"), running).report.refusals == (
        "create/101: it is unknown whether guest 101 is running",
    )


@pytest.mark.sweep
def test_snapshot_apply_completes_when_resumed_after_a_kill(tmp_path: Path) -> None:
    points = KillPoints(Stage(tmp_path / "calm", world_with_daily_snapshots()))
    start(points.process)

    for kill_point in points.each(points.process.kill_points_passed // 2):
        stage = Stage(tmp_path / f"killed-{kill_point}", world_with_daily_snapshots())
        with pytest.raises(Killed):
            start(stage.process("one", kill_at=kill_point))
        if resume_open_run(stage.process("two"), ApplySnapshots) is not None:
            assert snapshots_by_guest(stage) == EXPECTED_SNAPSHOTS, kill_point
