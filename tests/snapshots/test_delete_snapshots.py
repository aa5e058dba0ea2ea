"""snapshot.delete and snapshot.prune in memory: oldest first, with what failures leave, replication, and force."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet.cluster.run import RunReport, RunState
from pvefleet.core.errors import ExitCode
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.guests.guest_lanes import PlacedGuest
from pvefleet.snapshots.delete_and_prune import DeleteSnapshots, PruneSnapshots
from pvefleet.snapshots.delete_checks import Series
from pvefleet.snapshots.node_tasks import queue_deletion
from pvefleet.snapshots.retention import Keep
from tests.support.kill_points import KillPoints
from tests.support.operations import count_operations
from tests.support.scenarios.delete_snapshots import DAY, prune, world
from tests.support.snapshot_stage import SnapshotStage, SnapshotWorld, staged
from tests.support.stage import Killed, Process
from tests.support.takeover import take_up

RUN = "20261121-032104-0001"


def delete(name: str, guests: str = "@all", **options: Any) -> DeleteSnapshots:
    return DeleteSnapshots(guests=guests, snapshot=name, **options)


def planned(process: Process, procedure: Any, *accepts: Accept) -> planning.Planned:
    return planning.plan(procedure, process.site().observe(procedure.reads), accepts)


def run(stage: SnapshotStage, procedure: Any, *accepts: Accept) -> RunReport:
    process = stage.process("one")
    plan = planned(process, procedure, *accepts)
    assert plan.report.refusals == ()
    return runs.start(plan, process.site(), RUN)


def phases(report: RunReport) -> dict[str, str]:
    return {step.id: step.phase for step in report.steps}


def test_one_name_is_deleted_of_every_guest_that_has_it(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", world())
    conf = stage.guests.conf(101)
    del conf.snapshots["by-hand"]
    stage.guests.write(101, conf)

    report = run(stage, delete("by-hand"))

    assert phases(report) == {"delete/100/by-hand": "done", "delete/102/by-hand": "done"}
    assert all("by-hand" not in stage.guests.snapshots(vmid) for vmid in (100, 101, 102))
    assert planned(stage.process("two"), delete("by-hand")).report.refusals == (
        "none of the selected guests has a snapshot named by-hand",
    )


def test_pruning_goes_from_the_oldest_on_and_leaves_what_is_not_ours(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", world(2))

    report = run(stage, prune(Keep(last=2)))

    assert list(phases(report)) == [f"delete/{vmid}/auto-202611{day}-030000" for vmid in (100, 101) for day in (18, 19)]
    left = ["by-hand", "auto-20261120-030000", "auto-20261121-030000"]
    assert sorted(stage.guests.snapshots(100)) == sorted(left)
    assert planned(stage.process("two"), prune(Keep(last=2))).report.steps == ()


def test_by_a_pattern_others_are_pruned_too_but_none_that_is_half_made_kept_or_proxmox_ves_own(tmp_path: Path) -> None:
    made = SnapshotWorld()
    made.ct(100, "pve01")
    conf = made.conf(100)
    names = ("vzdump", "__replicate_100-0_1__", "half", "dear", "plain", "newest")
    conf.snapshots |= {name: {"snaptime": str(1000 + at)} for at, name in enumerate(names)}
    conf.snapshots["half"]["snapstate"] = "prepare"
    conf.snapshots["dear"]["description"] = "before the merger\nkeep until 2030"
    made.write(100, conf)
    stage = staged(tmp_path / "stage", made)

    plan = planned(stage.process("one"), prune(Keep(older_than=DAY), Series(match="*")))

    assert [step.id for step in plan.report.steps] == ["delete/100/plain"]


def test_what_nobody_can_go_back_to_does_not_count_as_the_newest(tmp_path: Path) -> None:
    """Half made, or lost by its disk in a failover to an older copy: the one before it is the last that is left."""
    made = SnapshotWorld()
    for vmid in (100, 101):
        made.vm(vmid, "pve01", f"scsi0: local-zfs:vm-{vmid}-disk-0\n")
        conf = made.conf(vmid)
        disk = {"scsi0": conf.options["scsi0"]}
        names = ("auto-20261101-030000", "auto-20261102-030000", "newer")
        conf.snapshots |= {name: disk | {"snaptime": str(1000 + at)} for at, name in enumerate(names)}
        made.write(vmid, conf)
        for name in names[: 3 if vmid == 100 else 2]:
            made.pools.snapshot(f"vm-{vmid}-disk-0", name, 1000, "pve01")
    conf = made.conf(100)
    conf.snapshots["newer"]["snapstate"] = "prepare"
    made.write(100, conf)
    stage = staged(tmp_path / "stage", made)

    plan = planned(stage.process("one"), prune(Keep(older_than=DAY)))

    assert [step.id for step in plan.report.steps] == [f"delete/{vmid}/auto-20261101-030000" for vmid in (100, 101)]


def test_one_of_which_nobody_knows_how_old_it_is_goes_by_no_rule(tmp_path: Path) -> None:
    made = world(1)
    conf = made.conf(100)
    conf.snapshots["auto-20261118-030000"]["snaptime"] = "long ago"
    made.write(100, conf)
    stage = staged(tmp_path / "stage", made)

    steps = planned(stage.process("one"), prune(Keep(last=1))).report.steps

    assert [step.id for step in steps] == ["delete/100/auto-20261119-030000", "delete/100/auto-20261120-030000"]


def test_a_deletion_that_was_begun_is_taken_up_again(tmp_path: Path) -> None:
    made = world(1)
    conf = made.conf(100)
    conf.snapshots["auto-20261119-030000"]["snapstate"] = "delete"
    made.write(100, conf)
    stage = staged(tmp_path / "stage", made)

    assert set(phases(run(stage, prune(Keep(last=4)))).values()) == {"done"}
    assert stage.run == ["qm delsnapshot 100 auto-20261119-030000"]


def test_guests_whose_snapshots_are_not_known_are_named(tmp_path: Path) -> None:
    made = world(2)
    made.shared.confs[made.place(100)] = "what is this\n"
    stage = staged(tmp_path / "stage", made)

    for procedure in (delete("by-hand"), prune(Keep(last=1))):
        report = planned(stage.process("one"), procedure).report
        assert [(one.code, one.message) for one in report.findings] == [
            ("SNT-W-0027", "the snapshots of these guests could not be read: 100")
        ]
        assert "could not be parsed" in report.findings[0].evidence[0]
        assert {step.id.split("/")[1] for step in report.steps} == {"101"}


def test_labels_are_series_of_their_own(tmp_path: Path) -> None:
    made = world(1, days=3)
    conf = made.conf(100)
    conf.snapshots |= {f"auto-weekly-2026110{at}-030000": {"snaptime": str(1000 + at)} for at in range(1, 5)}
    made.write(100, conf)
    stage = staged(tmp_path / "stage", made)

    steps = planned(stage.process("one"), prune(Keep(last=3), Series("weekly"))).report.steps

    assert [step.id for step in steps] == ["delete/100/auto-weekly-20261101-030000"]


def test_a_deletion_that_met_a_busy_disk_is_tried_again(tmp_path: Path) -> None:
    busy = "zfs error: cannot destroy snapshot rpool/data/vm-100-disk-0@by-hand: dataset is busy"
    stage = staged(tmp_path / "stage", world(2), fails={100: busy})
    stage.later(15.0, stage.fails.clear)

    report = run(stage, delete("by-hand"))

    assert set(phases(report).values()) == {"done"}
    assert "by-hand" not in stage.guests.snapshots(100)
    assert "lock" not in stage.guests.conf(100).options


@pytest.mark.slow
def test_deletions_wait_out_a_short_loss_of_quorum(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", world(6), seconds=2.0)
    node = stage.world["pve01"]
    stage.later(3.0, lambda: setattr(node, "pmxcfs", "read-only"))
    stage.later(15.0, lambda: setattr(node, "pmxcfs", "running"))

    report = run(stage, prune(Keep(last=1)))

    assert set(phases(report).values()) == {"done"}
    assert all(len(stage.guests.snapshots(100 + number)) == 2 for number in range(6))
    assert all("lock" not in stage.guests.conf(100 + number).options for number in range(6))


def test_one_that_goes_on_failing_is_named_leaves_no_lock_and_stops_its_own_guest_alone(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", world(2), fails={100: "could not find any snapshots to destroy"})

    report = run(stage, prune(Keep(last=2)))

    assert report.exit_code is ExitCode.NEEDS_HANDS
    whys = {step.id: (step.phase, step.why) for step in report.steps if step.id.startswith("delete/100")}
    assert whys == {
        "delete/100/auto-20261118-030000": (
            "stuck",
            "could not find any snapshots to destroy (exit status 255); the snapshot was only partially deleted",
        ),
        "delete/100/auto-20261119-030000": ("waiting", ""),
    }
    assert "lock" not in stage.guests.conf(100).options
    assert len(stage.guests.snapshots(101)) == 3


def test_a_half_made_one_takes_force_and_that_is_accepted_by_name(tmp_path: Path) -> None:
    made = world(1)
    conf = made.conf(100)
    conf.snapshots["half"] = {"snaptime": "1000", "snapstate": "prepare"}
    conf.options["lock"] = "snapshot"
    made.write(100, conf)
    stage = staged(tmp_path / "stage", made)

    assert planned(stage.process("zero"), delete("half")).report.refusals == ("SNT-W-0006:100/half",)
    run(stage, delete("half"), Accept("SNT-W-0006", "100/half", "its maker was killed"))

    assert stage.run == ["qm delsnapshot 100 half --force 1"]
    assert "half" not in stage.guests.snapshots(100)


def replicated(*snapshots: str) -> SnapshotWorld:
    """A replicated machine with a snapshot by hand, whose disk has these."""
    made = SnapshotWorld()
    made.job("100-0", "pve02")
    conf = made.conf(100)
    conf.snapshots["by-hand"] = {"snaptime": "1000", "scsi0": conf.options["scsi0"]}
    made.write(100, conf)
    for at, name in enumerate(snapshots):
        made.pools.snapshot("vm-100-disk-0", name, 1000.0 - at, "pve01")
    return made


def test_replication_runs_first_where_it_lacks_its_own_snapshot(tmp_path: Path) -> None:
    rolled_back = staged(tmp_path / "one", replicated("by-hand"))
    usual = staged(tmp_path / "two", replicated("by-hand", "__replicate_100-0_1794999000__"))

    plan = planned(rolled_back.process("one"), delete("by-hand")).report

    assert [step.id for step in plan.steps] == ["run/100-0", "delete/100/by-hand"]
    assert [one.code for one in plan.findings] == ["SNT-I-0008"]
    assert [step.id for step in planned(usual.process("one"), delete("by-hand")).report.steps] == ["delete/100/by-hand"]


@pytest.mark.parametrize(("state", "run"), [("", ("100-0",)), ("\tdisable\n", ())])
def test_where_the_disks_were_not_read_the_deletion_itself_has_a_job_run_that_would(
    tmp_path: Path, state: str, run: tuple[str, ...]
) -> None:
    """Whether Proxmox VE wants that is not known before it says so; a job that never runs is not waited for."""
    made = replicated("by-hand")
    made.cfg = (made.cfg or "").replace("\ttarget", f"{state}\ttarget")
    made["pve01"].overrides |= {"zfs-datasets": (1, "", "no answer"), "zfs-snapshots": (1, "", "no answer")}

    plan = planned(staged(tmp_path / "stage", made).process("one"), delete("by-hand"))

    (lane,) = plan.lanes
    assert [step.id for step in lane.steps] == ["delete/100/by-hand"]
    assert lane.steps[0].act[-1] == queue_deletion(
        PlacedGuest(100, "qemu", "pve01"), "by-hand", force=False, jobs=run, max_parallel=2
    )


def test_machines_that_wait_for_a_deletion_are_named(tmp_path: Path) -> None:
    made = SnapshotWorld()
    for vmid, status in ((100, "running"), (101, "stopped")):
        made.vm(vmid, "pve01", f"scsi0: local:{vmid}/vm-{vmid}-disk-0.qcow2,size=4G\n", status=status)
    made.vm(102, "pve01", "scsi0: local-zfs:vm-102-disk-0\nide2: local:iso/x.qcow2,media=cdrom\n", status="running")
    for vmid in (100, 101, 102):
        conf = made.conf(vmid)
        conf.snapshots["old"] = {"snaptime": "1000"}
        made.write(vmid, conf)

    plan = planned(staged(tmp_path / "stage", made).process("one"), delete("old")).report

    assert [(one.code, one.message) for one in plan.findings] == [
        ("SNT-I-0024", "these VMs may pause while their qcow2 snapshots are deleted: 100")
    ]


def test_a_job_that_does_not_run_is_named_before(tmp_path: Path) -> None:
    made = replicated("by-hand")
    made.cfg = (made.cfg or "").replace("\ttarget", "\tdisable\n\ttarget")

    plan = planned(staged(tmp_path / "stage", made).process("one"), delete("by-hand")).report

    assert [(one.code, one.subject) for one in plan.findings] == [("SNT-W-0009", "100-0")]
    assert [step.id for step in plan.steps] == ["delete/100/by-hand"]


def test_disks_that_lack_the_snapshot_take_force(tmp_path: Path) -> None:
    made = replicated("__replicate_100-0_1794999000__")
    stage = staged(tmp_path / "stage", made)

    assert planned(stage.process("zero"), delete("by-hand")).report.refusals == ("SNT-W-0007:100/by-hand",)
    run(stage, delete("by-hand"), Accept("SNT-W-0007", "", "lost in the failover"))

    assert stage.run == ["qm delsnapshot 100 by-hand --force 1"]


def test_so_do_disks_that_are_not_on_zfs(tmp_path: Path) -> None:
    """A deletion that broke off has taken the snapshot off one disk, and would fail at it for ever."""
    made = SnapshotWorld()
    made.vm(100, "pve01", "scsi0: local-lvm:vm-100-disk-0\n")
    conf = made.conf(100)
    conf.snapshots["old"] = {"snaptime": "1000", "snapstate": "delete", "scsi0": conf.options["scsi0"]}
    made.write(100, conf)
    made.holdings["pve01"] = {("local-lvm", "lvmthin"): ("vm-100-disk-0",)}
    stage = staged(tmp_path / "stage", made)

    assert planned(stage.process("zero"), delete("old")).report.refusals == ("SNT-W-0007:100/old",)
    made.holdings["pve01"] = {("local-lvm", "lvmthin"): ("vm-100-disk-0", "snap_vm-100-disk-0_old")}
    assert planned(stage.process("one"), delete("old")).report.refusals == ()


def test_of_many_that_go_only_the_one_that_a_disk_lacks_takes_force(tmp_path: Path) -> None:
    made = SnapshotWorld()
    made.vm(100, "pve01", "scsi0: local-zfs:vm-100-disk-0\nscsi1: local-zfs:vm-100-disk-1\n")
    conf = made.conf(100)
    disks = {key: conf.options[key] for key in ("scsi0", "scsi1")}
    names = [f"auto-2026110{day}-030000" for day in range(1, 6)]
    conf.snapshots |= {name: disks | {"snaptime": str(1000 + at)} for at, name in enumerate(names)}
    # The first one is older than the second disk.
    del conf.snapshots[names[0]]["scsi1"]
    made.write(100, conf)
    for name in names:
        made.pools.snapshot("vm-100-disk-0", name, 1000, "pve01")
    for name in (names[1], *names[3:]):
        made.pools.snapshot("vm-100-disk-1", name, 1000, "pve01")

    report = planned(staged(tmp_path / "stage", made).process("one"), prune(Keep(last=1))).report

    assert report.refusals == (f"SNT-W-0007:100/{names[2]}",)


def test_the_prune_plan_grows_linearly_with_the_guests(tmp_path: Path) -> None:
    """Each guest has 10 snapshots and loses the oldest."""
    text, before = "", ""
    for at in range(10):
        name = f"auto-{20260000 + at}-000000"
        text += f"\n[{name}]\n{before}snaptime: {1_700_000_000 + at * DAY}\n"
        before = f"parent: {name}\n"
    procedure = prune(Keep(daily=9))

    def operations(guests: int) -> int:
        made = SnapshotWorld()
        for vmid in range(100, 100 + guests):
            made.vm(vmid, f"pve{vmid % 3 + 1:02d}", text)
        facts = staged(tmp_path / str(guests), made).process("one").site().observe(procedure.reads)
        assert len(planning.plan(procedure, facts, ()).report.steps) == guests
        # A copy of the facts has no cached results.
        return count_operations(lambda: planning.plan(procedure, replace(facts), ()))

    assert operations(300) <= 12 * operations(30)


def test_the_prune_plan_grows_linearly_with_the_snapshots_of_a_guest(tmp_path: Path) -> None:
    def operations(each: int) -> int:
        made = SnapshotWorld()
        text = "".join(f"\n[auto-{20260000 + at}-000000]\nsnaptime: {1_700_000_000 + at}\n" for at in range(each))
        for vmid in range(100, 105):
            made.vm(vmid, "pve01", text)
        procedure = prune(Keep(last=3))
        facts = staged(tmp_path / str(each), made).process("one").site().observe(procedure.reads)
        return count_operations(lambda: planning.plan(procedure, facts, ()))

    assert operations(500) <= 12 * operations(50)


@pytest.mark.sweep
@pytest.mark.parametrize("how", [runs.resume, runs.undo])
def test_killed_at_any_moment_nothing_goes_that_was_not_meant(tmp_path: Path, how: Any) -> None:
    calm = staged(tmp_path / "calm", world(2))
    points = KillPoints(calm)
    procedure = prune(Keep(last=3))
    runs.start(planned(points.process, procedure), points.process.site(), RUN)

    for moment in points.each(5):
        stage = staged(tmp_path / f"killed-{moment}", world(2))
        process = stage.process("one", kill_at=moment)
        with pytest.raises(Killed):
            runs.start(planned(process, procedure), process.site(), RUN)
        report = take_up(stage.process("two"), PruneSnapshots, how, sweep=how.__name__)
        for vmid in (100, 101):
            assert len(stage.guests.snapshots(vmid)) in (4, 5), moment
            assert report is None or how is runs.undo or len(stage.guests.snapshots(vmid)) == 4, moment
        assert report is None or report.state in (RunState.DONE, RunState.UNDONE), (moment, report.steps)


def test_deletion_impact_counts_the_snapshots_and_names_the_guests(tmp_path: Path) -> None:
    process = staged(tmp_path / "stage", world()).process("one")

    assert planned(process, delete("by-hand", "100,101")).report.impact == (
        "2 snapshots of guests 100, 101 will be deleted permanently",
        "no guest is stopped",
    )
