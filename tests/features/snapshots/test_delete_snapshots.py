"""Tests for snapshot.delete and snapshot.prune on an in-memory cluster: order, failures, replication and force."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.guests.steps.guest_lanes import PlacedGuest
from pvefleet.features.snapshots.delete import DeleteSnapshots
from pvefleet.features.snapshots.delete_checks import Series
from pvefleet.features.snapshots.node_tasks import queue_deletion
from pvefleet.features.snapshots.prune import PruneSnapshots
from pvefleet.features.snapshots.retention import Keep
from tests.core.findings.change_cases.guests import add_job_with_replica, lose_disk, with_snapshots
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World, make_storage_world
from tests.support.interrupted_runs import resume_open_run
from tests.support.kill_points import KillPoints
from tests.support.operation_count import count_operations
from tests.support.pasting import refusals_for_command
from tests.support.plans import facts_for
from tests.support.scenarios.delete_snapshots import DAY, prune, world_with_snapshot_history

RUN = "20261121-032104-0001"


def delete(name: str, guests: str = "@all", **options: Any) -> DeleteSnapshots:
    return DeleteSnapshots(guests=guests, snapshot=name, **options)


def planned(process: Process, procedure: Any, *accepts: Accept) -> planning.Planned:
    return planning.plan(procedure, facts_for(procedure, process.run_context(), accepts), accepts)


def run(stage: Stage, procedure: Any, *accepts: Accept) -> RunReport:
    process = stage.process("one")
    plan = planned(process, procedure, *accepts)
    assert plan.report.refusals == ()
    return runs.start(plan, process.run_context(), RUN)


def phases(report: RunReport) -> dict[str, str]:
    return {step.id: step.phase for step in report.steps}


@pytest.mark.slow
def test_snapshot_delete_removes_the_named_snapshot_from_every_guest_that_has_it(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_with_snapshot_history())
    conf = stage.world.config(101)
    del conf.snapshots["by-hand"]
    stage.world.save(101, conf)

    report = run(stage, delete("by-hand"))

    assert phases(report) == {"delete/100/by-hand": "done", "delete/102/by-hand": "done"}
    assert all("by-hand" not in stage.world.snapshots(vmid) for vmid in (100, 101, 102))
    assert planned(stage.process("two"), delete("by-hand")).report.refusals == (
        "none of the selected guests has a snapshot named by-hand",
    )


def test_snapshot_delete_names_the_missing_disks_as_its_reason_to_keep_a_snapshot() -> None:
    world = with_snapshots()
    add_job_with_replica(world)
    lose_disk(world)

    refusals = refusals_for_command(world, "fab snapshot.delete 120 old")

    assert refusals == ("snapshot old is kept, because disks of guest 120 are missing",)


@pytest.mark.slow
def test_snapshot_prune_deletes_the_oldest_first_and_keeps_manual_snapshots(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_with_snapshot_history(2))

    report = run(stage, prune(Keep(last=2)))

    assert list(phases(report)) == [f"delete/{vmid}/auto-202611{day}-030000" for vmid in (100, 101) for day in (18, 19)]
    left = ["by-hand", "auto-20261120-030000", "auto-20261121-030000"]
    assert sorted(stage.world.snapshots(100)) == sorted(left)
    assert planned(stage.process("two"), prune(Keep(last=2))).report.steps == ()


def test_prune_with_nothing_to_delete_counts_the_snapshots_that_it_did_not_consider(tmp_path: Path) -> None:
    process = Stage(tmp_path / "stage", world_with_snapshot_history(2, days=0)).process("one")

    by_default = planned(process, prune(Keep(last=1))).report
    by_pattern = planned(process, prune(Keep(last=1), Series(match="*"))).report

    assert by_default.refusals == ()
    assert "2 snapshots with another name were not considered; select snapshots by name with --match" in by_default.idle
    assert by_pattern.idle == "the retention rules keep all snapshots; the newest snapshot of a guest is never pruned"


def test_pruning_by_pattern_spares_incomplete_protected_and_proxmox_internal_snapshots(tmp_path: Path) -> None:
    cluster = make_storage_world()
    cluster.ct(100, "pve01")
    conf = cluster.config(100)
    names = ("vzdump", "__replicate_100-0_1__", "half", "dear", "plain", "newest")
    conf.snapshots |= {name: {"snaptime": str(1000 + index)} for index, name in enumerate(names)}
    conf.snapshots["half"]["snapstate"] = "prepare"
    conf.snapshots["dear"]["description"] = "before the merger\nkeep until 2030"
    cluster.save(100, conf)
    stage = Stage(tmp_path / "stage", cluster)

    plan = planned(stage.process("one"), prune(Keep(older_than=DAY), Series(match="*")))

    assert [step.id for step in plan.report.steps] == ["delete/100/plain"]


def test_snapshot_prune_does_not_count_an_unusable_snapshot_as_the_newest(tmp_path: Path) -> None:
    """The newest snapshot is incomplete, or is missing on disk after a failover to an older replica.

    The snapshot before it is then the last usable one and must be kept.
    """
    cluster = make_storage_world()
    for vmid in (100, 101):
        cluster.vm(vmid, "pve01", f"scsi0: local-zfs:vm-{vmid}-disk-0\n")
        conf = cluster.config(vmid)
        disk = {"scsi0": conf.options["scsi0"]}
        names = ("auto-20261101-030000", "auto-20261102-030000", "newer")
        conf.snapshots |= {name: disk | {"snaptime": str(1000 + index)} for index, name in enumerate(names)}
        cluster.save(vmid, conf)
        for name in names[: 3 if vmid == 100 else 2]:
            cluster.pools.snapshot(f"vm-{vmid}-disk-0", name, 1000, "pve01")
    conf = cluster.config(100)
    conf.snapshots["newer"]["snapstate"] = "prepare"
    cluster.save(100, conf)
    stage = Stage(tmp_path / "stage", cluster)

    plan = planned(stage.process("one"), prune(Keep(older_than=DAY)))

    assert [step.id for step in plan.report.steps] == [f"delete/{vmid}/auto-20261101-030000" for vmid in (100, 101)]


def test_snapshot_prune_keeps_a_snapshot_with_an_unparsable_time(tmp_path: Path) -> None:
    cluster = world_with_snapshot_history(1)
    conf = cluster.config(100)
    conf.snapshots["auto-20261118-030000"]["snaptime"] = "long ago"
    cluster.save(100, conf)
    stage = Stage(tmp_path / "stage", cluster)

    steps = planned(stage.process("one"), prune(Keep(last=1))).report.steps

    assert [step.id for step in steps] == ["delete/100/auto-20261119-030000", "delete/100/auto-20261120-030000"]


def test_snapshot_prune_completes_an_interrupted_deletion(tmp_path: Path) -> None:
    cluster = world_with_snapshot_history(1)
    conf = cluster.config(100)
    conf.snapshots["auto-20261119-030000"]["snapstate"] = "delete"
    cluster.save(100, conf)
    stage = Stage(tmp_path / "stage", cluster)

    assert set(phases(run(stage, prune(Keep(last=4)))).values()) == {"done"}
    assert stage.guest_commands == ["qm delsnapshot 100 auto-20261119-030000"]


def test_snapshot_delete_and_prune_report_and_skip_guests_with_an_unparsable_config(tmp_path: Path) -> None:
    cluster = world_with_snapshot_history(2)
    cluster.shared.confs[cluster.place(100)] = "what is this\n"
    stage = Stage(tmp_path / "stage", cluster)

    for procedure in (delete("by-hand"), prune(Keep(last=1))):
        report = planned(stage.process("one"), procedure).report
        assert [(finding.code, finding.message) for finding in report.findings] == [
            ("SNT-W-0027", "the snapshots of these guests could not be read: 100")
        ]
        assert "could not be parsed" in report.findings[0].evidence[0]
        assert {step.id.split("/")[1] for step in report.steps} == {"101"}


def test_pruning_by_label_considers_only_the_snapshots_with_that_label(tmp_path: Path) -> None:
    cluster = world_with_snapshot_history(1, days=3)
    conf = cluster.config(100)
    conf.snapshots |= {f"auto-weekly-2026110{index}-030000": {"snaptime": str(1000 + index)} for index in range(1, 5)}
    cluster.save(100, conf)
    stage = Stage(tmp_path / "stage", cluster)

    steps = planned(stage.process("one"), prune(Keep(last=3), Series("weekly"))).report.steps

    assert [step.id for step in steps] == ["delete/100/auto-weekly-20261101-030000"]


@pytest.mark.slow
def test_a_snapshot_deletion_is_retried_if_the_dataset_is_busy(tmp_path: Path) -> None:
    busy = "zfs error: cannot destroy snapshot rpool/data/vm-100-disk-0@by-hand: dataset is busy"
    stage = Stage(tmp_path / "stage", world_with_snapshot_history(2))
    stage.world.obstacles["delsnapshot", 100] = busy
    stage.call_later(15.0, stage.world.obstacles.clear)

    report = run(stage, delete("by-hand"))

    assert set(phases(report).values()) == {"done"}
    assert "by-hand" not in stage.world.snapshots(100)
    assert "lock" not in stage.world.config(100).options


@pytest.mark.slow
def test_snapshot_deletions_complete_after_a_short_quorum_loss(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_with_snapshot_history(6))
    stage.seconds["delsnapshot"] = 2.0
    node = stage.world["pve01"]
    stage.call_later(3.0, lambda: setattr(node, "pmxcfs", "read-only"))
    stage.call_later(15.0, lambda: setattr(node, "pmxcfs", "running"))

    report = run(stage, prune(Keep(last=1)))

    assert set(phases(report).values()) == {"done"}
    assert all(len(stage.world.snapshots(100 + number)) == 2 for number in range(6))
    assert all("lock" not in stage.world.config(100 + number).options for number in range(6))


@pytest.mark.slow
def test_a_failed_snapshot_deletion_leaves_no_lock_and_stops_only_its_own_guest(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_with_snapshot_history(2))
    stage.world.obstacles["delsnapshot", 100] = "could not find any snapshots to destroy"

    report = run(stage, prune(Keep(last=2)))

    assert report.exit_code is ExitCode.NEEDS_HANDS
    outcomes = {step.id: (step.phase, step.why) for step in report.steps if step.id.startswith("delete/100")}
    assert outcomes == {
        "delete/100/auto-20261118-030000": (
            "stuck",
            "could not find any snapshots to destroy (exit status 255); the snapshot was only partially deleted",
        ),
        "delete/100/auto-20261119-030000": ("waiting", ""),
    }
    assert "lock" not in stage.world.config(100).options
    assert len(stage.world.snapshots(101)) == 3


def test_deleting_an_incomplete_snapshot_uses_force_and_must_be_accepted(tmp_path: Path) -> None:
    cluster = world_with_snapshot_history(1)
    conf = cluster.config(100)
    conf.snapshots["half"] = {"snaptime": "1000", "snapstate": "prepare"}
    conf.options["lock"] = "snapshot"
    cluster.save(100, conf)
    stage = Stage(tmp_path / "stage", cluster)

    assert planned(stage.process("zero"), delete("half")).report.refusals == ("SNT-W-0006:100/half",)
    run(stage, delete("half"), Accept("SNT-W-0006", "100/half", "its maker was killed"))

    assert stage.guest_commands == ["qm delsnapshot 100 half --force 1"]
    assert "half" not in stage.world.snapshots(100)


def replicated(*snapshots: str) -> World:
    """Return a cluster with a replicated VM that has one manual snapshot and whose disk has *snapshots*."""
    cluster = make_storage_world()
    cluster.job("100-0", "pve02")
    conf = cluster.config(100)
    conf.snapshots["by-hand"] = {"snaptime": "1000", "scsi0": conf.options["scsi0"]}
    cluster.save(100, conf)
    for index, name in enumerate(snapshots):
        cluster.pools.snapshot("vm-100-disk-0", name, 1000.0 - index, "pve01")
    return cluster


def test_snapshot_delete_first_runs_a_replication_job_that_lacks_its_own_snapshot(tmp_path: Path) -> None:
    rolled_back = Stage(tmp_path / "one", replicated("by-hand"))
    usual = Stage(tmp_path / "two", replicated("by-hand", "__replicate_100-0_1794999000__"))

    plan = planned(rolled_back.process("one"), delete("by-hand")).report

    assert [step.id for step in plan.steps] == ["run/100-0", "delete/100/by-hand"]
    assert [finding.code for finding in plan.findings] == ["SNT-I-0008"]
    assert [step.id for step in planned(usual.process("one"), delete("by-hand")).report.steps] == ["delete/100/by-hand"]


@pytest.mark.parametrize(("state", "run"), [("", ("100-0",)), ("\tdisable\n", ())])
def test_snapshot_delete_passes_enabled_jobs_to_its_task_if_the_disks_are_unreadable(
    tmp_path: Path, state: str, run: tuple[str, ...]
) -> None:
    """Only the error from Proxmox VE then shows whether replication must run first.

    The task does not wait for a disabled job, because that job never runs.
    """
    cluster = replicated("by-hand")
    cluster.cfg = (cluster.cfg or "").replace("\ttarget", f"{state}\ttarget")
    cluster["pve01"].overrides |= {"zfs-datasets": (1, "", "no answer"), "zfs-snapshots": (1, "", "no answer")}

    plan = planned(Stage(tmp_path / "stage", cluster).process("one"), delete("by-hand"))

    (lane,) = plan.lanes
    assert [step.id for step in lane.steps] == ["delete/100/by-hand"]
    assert lane.steps[0].act[-1] == queue_deletion(
        PlacedGuest(100, "qemu", "pve01"), "by-hand", force=False, jobs=run, max_parallel=2
    )


def test_snapshot_delete_reports_running_vms_that_may_pause_for_a_qcow2_deletion(tmp_path: Path) -> None:
    cluster = make_storage_world()
    for vmid, status in ((100, "running"), (101, "stopped")):
        cluster.vm(vmid, "pve01", f"scsi0: local:{vmid}/vm-{vmid}-disk-0.qcow2,size=4G\n", status=status)
    cluster.vm(102, "pve01", "scsi0: local-zfs:vm-102-disk-0\nide2: local:iso/x.qcow2,media=cdrom\n", status="running")
    for vmid in (100, 101, 102):
        conf = cluster.config(vmid)
        conf.snapshots["old"] = {"snaptime": "1000"}
        cluster.save(vmid, conf)

    plan = planned(Stage(tmp_path / "stage", cluster).process("one"), delete("old")).report

    assert [(finding.code, finding.message) for finding in plan.findings] == [
        ("SNT-I-0024", "these VMs may pause while their qcow2 snapshots are deleted: 100")
    ]


def test_the_snapshot_delete_plan_warns_about_a_disabled_job_that_must_run_first(tmp_path: Path) -> None:
    cluster = replicated("by-hand")
    cluster.cfg = (cluster.cfg or "").replace("\ttarget", "\tdisable\n\ttarget")

    plan = planned(Stage(tmp_path / "stage", cluster).process("one"), delete("by-hand")).report

    assert [(finding.code, finding.subject) for finding in plan.findings] == [("SNT-W-0009", "100-0")]
    assert [step.id for step in plan.steps] == ["delete/100/by-hand"]


@pytest.mark.slow
def test_deleting_a_snapshot_missing_on_a_zfs_disk_uses_force_and_must_be_accepted(tmp_path: Path) -> None:
    cluster = replicated("__replicate_100-0_1794999000__")
    stage = Stage(tmp_path / "stage", cluster)

    assert planned(stage.process("zero"), delete("by-hand")).report.refusals == ("SNT-W-0007:100/by-hand",)
    run(stage, delete("by-hand"), Accept("SNT-W-0007", "", "lost in the failover"))

    assert stage.guest_commands == ["qm delsnapshot 100 by-hand --force 1"]


def test_deleting_a_snapshot_missing_on_an_lvm_thin_disk_is_refused_unless_accepted(tmp_path: Path) -> None:
    """An interrupted deletion has removed the snapshot from one disk, so every retry without force would fail."""
    cluster = make_storage_world()
    cluster.vm(100, "pve01", "scsi0: local-lvm:vm-100-disk-0\n")
    conf = cluster.config(100)
    conf.snapshots["old"] = {"snaptime": "1000", "snapstate": "delete", "scsi0": conf.options["scsi0"]}
    cluster.save(100, conf)
    cluster.storage_contents["pve01"] = {("local-lvm", "lvmthin"): ("vm-100-disk-0",)}
    stage = Stage(tmp_path / "stage", cluster)

    assert planned(stage.process("zero"), delete("old")).report.refusals == ("SNT-W-0007:100/old",)
    cluster.storage_contents["pve01"] = {("local-lvm", "lvmthin"): ("vm-100-disk-0", "snap_vm-100-disk-0_old")}
    assert planned(stage.process("one"), delete("old")).report.refusals == ()


def test_snapshot_prune_needs_force_only_for_the_snapshot_that_is_missing_on_a_disk(tmp_path: Path) -> None:
    cluster = make_storage_world()
    cluster.vm(100, "pve01", "scsi0: local-zfs:vm-100-disk-0\nscsi1: local-zfs:vm-100-disk-1\n")
    conf = cluster.config(100)
    disks = {key: conf.options[key] for key in ("scsi0", "scsi1")}
    names = [f"auto-2026110{day}-030000" for day in range(1, 6)]
    conf.snapshots |= {name: disks | {"snaptime": str(1000 + index)} for index, name in enumerate(names)}
    # The first snapshot was taken before the second disk was added.
    del conf.snapshots[names[0]]["scsi1"]
    cluster.save(100, conf)
    for name in names:
        cluster.pools.snapshot("vm-100-disk-0", name, 1000, "pve01")
    for name in (names[1], *names[3:]):
        cluster.pools.snapshot("vm-100-disk-1", name, 1000, "pve01")

    report = planned(Stage(tmp_path / "stage", cluster).process("one"), prune(Keep(last=1))).report

    assert report.refusals == (f"SNT-W-0007:100/{names[2]}",)


@pytest.mark.slow
def test_the_prune_plan_grows_linearly_with_the_guests(tmp_path: Path) -> None:
    """Each guest has 10 snapshots and loses the oldest."""
    text, before = "", ""
    for index in range(10):
        name = f"auto-{20260000 + index}-000000"
        text += f"\n[{name}]\n{before}snaptime: {1_700_000_000 + index * DAY}\n"
        before = f"parent: {name}\n"
    procedure = prune(Keep(daily=9))

    def operations(guests: int) -> int:
        cluster = make_storage_world()
        for vmid in range(100, 100 + guests):
            cluster.vm(vmid, f"pve{vmid % 3 + 1:02d}", text)
        facts = facts_for(procedure, Stage(tmp_path / str(guests), cluster).process("one").run_context())
        assert len(planning.plan(procedure, facts, ()).report.steps) == guests
        # A copy of the facts has no cached results.
        return count_operations(lambda: planning.plan(procedure, replace(facts), ()))

    assert operations(300) <= 12 * operations(30)


@pytest.mark.slow
def test_the_prune_plan_grows_linearly_with_the_snapshots_of_a_guest(tmp_path: Path) -> None:
    def operations(snapshots_per_guest: int) -> int:
        cluster = make_storage_world()
        text = "".join(
            f"\n[auto-{20260000 + index}-000000]\nsnaptime: {1_700_000_000 + index}\n"
            for index in range(snapshots_per_guest)
        )
        for vmid in range(100, 105):
            cluster.vm(vmid, "pve01", text)
        procedure = prune(Keep(last=3))
        facts = facts_for(procedure, Stage(tmp_path / str(snapshots_per_guest), cluster).process("one").run_context())
        return count_operations(lambda: planning.plan(procedure, facts, ()))

    assert operations(500) <= 12 * operations(50)


@pytest.mark.sweep
@pytest.mark.parametrize("how", [runs.resume, runs.undo])
def test_a_killed_prune_deletes_only_the_planned_snapshots_after_resume_or_undo(tmp_path: Path, how: Any) -> None:
    uninterrupted = Stage(tmp_path / "calm", world_with_snapshot_history(2))
    points = KillPoints(uninterrupted)
    procedure = prune(Keep(last=3))
    runs.start(planned(points.process, procedure), points.process.run_context(), RUN)

    for kill_point in points.each(5):
        stage = Stage(tmp_path / f"killed-{kill_point}", world_with_snapshot_history(2))
        process = stage.process("one", kill_at=kill_point)
        with pytest.raises(Killed):
            runs.start(planned(process, procedure), process.run_context(), RUN)
        report = resume_open_run(stage.process("two"), PruneSnapshots, how, sweep=how.__name__)
        for vmid in (100, 101):
            assert len(stage.world.snapshots(vmid)) in (4, 5), kill_point
            assert report is None or how is runs.undo or len(stage.world.snapshots(vmid)) == 4, kill_point
        assert report is None or report.state in (RunState.DONE, RunState.UNDONE), (kill_point, report.steps)


def test_deletion_impact_counts_the_snapshots_and_names_the_guests(tmp_path: Path) -> None:
    process = Stage(tmp_path / "stage", world_with_snapshot_history()).process("one")

    assert planned(process, delete("by-hand", "100,101")).report.impact == (
        "2 snapshots of guests 100, 101 will be deleted permanently",
        "no guest is stopped",
    )
