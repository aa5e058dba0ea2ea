"""Tests for snapshot.rollback on an in-memory cluster: data loss, HA, replication and resuming after a kill."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.snapshots.rollback import RollbackGuest
from tests.support.in_memory.process import Killed
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import make_storage_world
from tests.support.interrupted_runs import resume_open_run
from tests.support.kill_points import KillPoints
from tests.support.scenarios.snapshots_rollback_guest import (
    RUN,
    make_rollback,
    plan_rollback,
    world_with_three_snapshots,
)

QCOW2 = "100/vm-100-disk-0.qcow2"
ACCEPT_DELETING_NEWER = Accept("SNT-W-0016", "100", "they are of no use")


def run(stage: Stage, procedure: RollbackGuest, *accepts: Accept) -> RunReport:
    process = stage.process("one")
    plan = plan_rollback(process, procedure, *accepts)
    assert plan.report.refusals == ()
    return runs.start(plan, process.run_context(), RUN)


def codes(plan: planning.Planned) -> list[str]:
    return [finding.code for finding in plan.report.findings]


def test_a_rollback_to_the_newest_snapshot_runs_a_single_qm_rollback(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_with_three_snapshots())
    plan = plan_rollback(stage.process("zero"), make_rollback(start=True))
    assert (codes(plan), plan.report.confirmation) == (["SNT-I-0015"], "100 three")

    report = run(stage, make_rollback(start=True))

    assert report.state is RunState.DONE
    assert stage.guest_commands == ["qm rollback 100 three --start 1"]


@pytest.mark.slow
def test_a_rollback_deletes_newer_snapshots_first_once_that_is_accepted(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_with_three_snapshots())
    assert plan_rollback(stage.process("zero"), make_rollback("one")).report.refusals == ("SNT-W-0016:100",)

    report = run(stage, make_rollback("one"), ACCEPT_DELETING_NEWER)

    assert report.state is RunState.DONE
    assert stage.guest_commands == ["qm delsnapshot 100 three", "qm delsnapshot 100 two", "qm rollback 100 one"]


def test_newer_snapshots_block_a_rollback_on_a_volume_chain_but_not_in_a_qcow2_file(tmp_path: Path) -> None:
    cluster = make_storage_world()
    cluster.vm(100, "pve01", "scsi0: nas:100/vm-100-disk-0.qcow2,size=4G\n")
    cluster.storage_contents["pve01"] = {
        ("nas", "nfs"): (QCOW2, *(f"{QCOW2}:{name}" for name in ("one", "two", "three")))
    }
    conf = cluster.config(100)
    disk = {"scsi0": conf.options["scsi0"]}
    conf.snapshots |= {
        name: disk | {"snaptime": str(1000 + index)} for index, name in enumerate(("one", "two", "three"))
    }
    cluster.save(100, conf)
    stage = Stage(tmp_path / "stage", cluster)
    assert plan_rollback(stage.process("one"), make_rollback("one")).report.refusals == ()

    chain = "nfs: nas\n\tserver 10.0.0.1\n\tpath /mnt/pve/nas\n\tsnapshot-as-volume-chain 1\n"
    for name in cluster.nodes:
        cluster[name].overrides["replication-storages"] = (0, chain, "")

    plan = plan_rollback(stage.process("two"), make_rollback("one"))
    assert (plan.report.refusals, plan.premise.newer.names) == (("SNT-W-0016:100",), ("three", "two"))


def test_newer_qcow2_snapshots_do_not_block_a_rollback_if_volume_chains_are_disabled(tmp_path: Path) -> None:
    cluster = make_storage_world()
    cluster.vm(100, "pve01", "scsi0: nas:100/vm-100-disk-0.qcow2\n")
    cluster.storage_contents["pve01"] = {("nas", "nfs"): (QCOW2, f"{QCOW2}:one", f"{QCOW2}:two")}
    conf = cluster.config(100)
    disk = {"scsi0": conf.options["scsi0"]}
    conf.snapshots |= {name: disk | {"snaptime": str(1000 + index)} for index, name in enumerate(("one", "two"))}
    cluster.save(100, conf)
    text = "nfs: nas\n\tserver 10.0.0.1\n\tpath /mnt/pve/nas\n\tsnapshot-as-volume-chain 0\n"
    for name in cluster.nodes:
        cluster[name].overrides["replication-storages"] = (0, text, "")

    assert plan_rollback(Stage(tmp_path / "stage", cluster).process("one"), make_rollback("one")).report.refusals == ()


def test_a_rollback_is_refused_if_the_zfs_snapshots_cannot_be_read(tmp_path: Path) -> None:
    cluster = world_with_three_snapshots()
    cluster["pve01"].overrides["zfs-snapshots"] = (124, "", "")

    assert plan_rollback(Stage(tmp_path / "stage", cluster).process("one"), make_rollback("one")).report.refusals == (
        "SNT-E-0028:100",
    )


def test_a_rollback_is_refused_if_the_ha_configuration_cannot_be_read(tmp_path: Path) -> None:
    cluster = world_with_three_snapshots(ha=True)
    for name in cluster.nodes:
        cluster[name].overrides["ha-files"] = (124, "", "")

    report = plan_rollback(Stage(tmp_path / "stage", cluster).process("one"), make_rollback()).report

    assert report.refusals == ("OUT-W-0004:ha.files", "SNT-E-0029:100")


def test_a_rollback_to_an_incomplete_snapshot_is_refused(tmp_path: Path) -> None:
    cluster = world_with_three_snapshots()
    conf = cluster.config(100)
    conf.snapshots["three"]["snapstate"] = "prepare"
    cluster.save(100, conf)

    assert plan_rollback(Stage(tmp_path / "stage", cluster).process("one"), make_rollback()).report.refusals == (
        "SNT-E-0018:100",
    )


def test_a_failed_write_test_on_etc_pve_refuses_the_rollback_before_the_guest_stops(tmp_path: Path) -> None:
    """The node appears healthy, because the mode of /etc/pve/local lags behind the real state of pmxcfs."""
    stage = Stage(tmp_path / "stage", world_with_three_snapshots())
    touch = stage.root / "shims" / "touch"
    touch.write_text('#!/bin/sh\ncase $1 in */pvefleet-100) exit 1 ;; esac\nexec /usr/bin/touch "$@"\n')
    touch.chmod(0o755)

    report = run(stage, make_rollback())

    step = report.steps[0]
    assert step.why == "pve01 reported: /etc/pve is not writable: the rollback would stop the guest and then fail"
    assert (report.state, stage.guest_commands, stage.world["pve01"].vms[100]) == (RunState.REFUSED, [], "running")


def test_a_rollback_is_refused_if_it_would_delete_another_tools_snapshot(tmp_path: Path) -> None:
    plan = plan_rollback(
        Stage(tmp_path / "stage", world_with_three_snapshots(foreign="autosnap_hourly")).process("one"),
        make_rollback(),
    )

    assert plan.report.refusals == ("SNT-E-0017:100",)
    assert plan.report.findings[-1].evidence == ("rpool/data/vm-100-disk-0@autosnap_hourly",)


@pytest.mark.slow
def test_a_rollback_sets_an_ha_guest_to_ignored_and_restores_its_state(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_with_three_snapshots(ha=True))

    report = run(stage, make_rollback())

    assert [step.id for step in report.steps] == ["ha/ignore/vm:100", "rollback/100", "ha/back/vm:100", "verify"]
    assert report.state is RunState.DONE
    assert "state started" in stage.world.ha.resources


@pytest.mark.slow
def test_a_rollback_of_a_replicated_guest_runs_replication_afterwards(tmp_path: Path) -> None:
    cluster = world_with_three_snapshots(replicated=True)
    cluster.pools.volume("pve02", "vm-100-disk-0").snapshots += cluster.pools.volume("pve01", "vm-100-disk-0").snapshots
    cluster.pools.snapshot("vm-100-disk-0", "__replicate_100-0_1794999700__", 300, "pve01", "pve02")
    stage = Stage(tmp_path / "stage", cluster)
    assert codes(plan_rollback(stage.process("zero"), make_rollback())) == ["SNT-I-0015", "SNT-I-0019"]

    report = run(stage, make_rollback())

    assert {step.id: step.phase for step in report.steps[:-1]} == {"rollback/100": "done", "run/100-0": "done"}


@pytest.mark.slow
def test_a_rollback_needs_no_replication_if_the_replica_is_older_than_the_snapshot(tmp_path: Path) -> None:
    cluster = world_with_three_snapshots(replicated=True)
    cluster.states["pve01"]["100"]["local/pve02"] |= {"last_sync": 1794998500, "last_try": 1794998500}
    cluster.pools.snapshot("vm-100-disk-0", "__replicate_100-0_1794998500__", 1500, "pve01", "pve02")
    cluster.pools.volume("pve01", "vm-100-disk-0").snapshots.sort(key=lambda snapshot: -snapshot[2])

    report = run(Stage(tmp_path / "stage", cluster), make_rollback())

    assert {step.id: step.phase for step in report.steps[:-1]} == {"rollback/100": "done", "run/100-0": "already"}


@pytest.mark.slow
def test_a_job_without_its_own_snapshot_replicates_before_and_after_a_rollback(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_with_three_snapshots(replicated=True))

    report = run(stage, make_rollback("two"), ACCEPT_DELETING_NEWER)

    steps = ["before/run/100-0", "delete/100/three", "rollback/100", "run/100-0"]
    assert [(step.id, step.phase) for step in report.steps[:-1]] == [(step, "done") for step in steps]


@pytest.mark.slow
def test_a_rollback_waits_for_a_backup_before_setting_the_ha_resource_to_ignored(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_with_three_snapshots(ha=True))
    conf = stage.world.config(100)
    conf.options["lock"] = "backup"
    stage.world.save(100, conf)
    stage.world.task("pve01", "vzdump", 100)

    def finish_backup() -> None:
        assert "state started" in stage.world.ha.resources
        del conf.options["lock"]
        stage.world.save(100, conf)

    stage.call_later(60.0, finish_backup)

    assert run(stage, make_rollback()).state is RunState.DONE


@pytest.mark.slow
def test_a_rollback_is_retried_after_a_timeout_on_the_migration_lock_file(tmp_path: Path) -> None:
    busy = "can't lock file '/var/lock/pve-manager/pve-migrate-100' - got timeout"
    stage = Stage(tmp_path / "stage", world_with_three_snapshots())
    stage.call_later(12.0, stage.fail("^qm rollback", busy).remove)

    assert run(stage, make_rollback()).state is RunState.DONE
    assert len(stage.guest_commands) > 1


def test_a_rollback_is_refused_if_etc_pve_is_read_only(tmp_path: Path) -> None:
    cluster = world_with_three_snapshots()
    cluster["pve01"].pmxcfs = "read-only"

    plan = plan_rollback(Stage(tmp_path / "stage", cluster).process("one"), make_rollback())

    assert plan.report.refusals == ("SNT-E-0022:100",)


def test_the_rollback_plan_warns_about_a_disabled_replication_job(tmp_path: Path) -> None:
    cluster = world_with_three_snapshots(replicated=True)
    cluster.cfg = cluster.cfg.replace("\ttarget pve02\n", "\ttarget pve02\n\tdisable 1\n")

    assert codes(plan_rollback(Stage(tmp_path / "stage", cluster).process("zero"), make_rollback())) == [
        "SNT-I-0015",
        "SNT-W-0020",
    ]


def test_a_rollback_is_rejected_if_the_snapshot_is_missing_on_disk_or_in_the_config(tmp_path: Path) -> None:
    cluster = world_with_three_snapshots()
    cluster.pools.volume("pve01", "vm-100-disk-0").snapshots.pop(0)
    stage = Stage(tmp_path / "stage", cluster)

    assert plan_rollback(stage.process("one"), make_rollback("one")).report.refusals == ("SNT-E-0018:100",)
    with pytest.raises(UsageError, match="guest 100 has no snapshot named four"):
        plan_rollback(stage.process("one"), make_rollback("four"))


@pytest.mark.slow
def test_a_failed_rollback_leaves_the_ha_resource_ignored_until_the_run_is_cleaned(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_with_three_snapshots(ha=True))
    stage.world.obstacles["rollback", 100] = "can't rollback"

    report = run(stage, make_rollback())

    assert report.state is RunState.STUCK
    assert report.left == ("set HA resource vm:100 to ignored",)
    cleaned = resume_open_run(stage.process("two"), RollbackGuest, runs.clean, sweep="cleaned")
    assert cleaned is not None
    assert "state started" in stage.world.ha.resources


@pytest.mark.sweep
def test_a_rollback_resumed_after_a_kill_rolls_the_guest_back_exactly_once(tmp_path: Path) -> None:
    uninterrupted = Stage(tmp_path / "calm", world_with_three_snapshots(ha=True))
    points = KillPoints(uninterrupted)
    runs.start(plan_rollback(points.process, make_rollback()), points.process.run_context(), RUN)

    for kill_point in points.each(5):
        stage = Stage(tmp_path / f"killed-{kill_point}", world_with_three_snapshots(ha=True))
        process = stage.process("one", kill_at=kill_point)
        with pytest.raises(Killed):
            runs.start(plan_rollback(process, make_rollback()), process.run_context(), RUN)
        report = resume_open_run(stage.process("two"), RollbackGuest)
        if report is not None:
            assert report.state is RunState.DONE, (kill_point, report.steps)
            assert stage.guest_commands == ["qm rollback 100 three"], kill_point
            assert "state started" in stage.world.ha.resources, kill_point


def test_rollback_impact_states_data_loss_downtime_and_deleted_snapshots(tmp_path: Path) -> None:
    process = Stage(tmp_path / "stage", world_with_three_snapshots()).process("one")

    assert plan_rollback(process, make_rollback("one"), ACCEPT_DELETING_NEWER).report.impact == (
        "VM 100 on pve01 loses all data written since 2026-11-18T10:16:40Z",
        "VM 100 on pve01 is stopped hard and stays stopped after the rollback",
        "newer snapshots are deleted: three, two",
    )
    assert plan_rollback(process, make_rollback(start=True)).report.impact[1:] == (
        "VM 100 on pve01 is stopped hard and is down until the rollback has finished",
    )
