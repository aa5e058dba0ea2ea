"""Tests for snapshot.create on an in-memory cluster: concurrency, blockers, failures and resuming after a kill."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.engine import journal_copies, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.lanes import Use
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Reads
from pvefleet.features.guests.steps.guest_lanes import Limits
from pvefleet.features.snapshots.create import CreateSnapshots
from tests.support.in_memory.process import Killed
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import make_storage_world
from tests.support.interrupted_runs import resume_open_run
from tests.support.kill_points import KillPoints
from tests.support.scenarios.create_snapshots import (
    NAME,
    RUN,
    kill_snapshot_task,
    plan_snapshot_creation,
    world_without_snapshots,
)


def create(stage: Stage, guests: str = "@all", name: str = NAME, **options: Any) -> RunReport:
    process = stage.process("one")
    plan = plan_snapshot_creation(process, guests, name, **options)
    assert plan.report.refusals == ()
    return runs.start(plan, process.run_context(), RUN)


def outcome(report: RunReport) -> dict[int, tuple[str, str]]:
    return {int(step.id.rpartition("/")[2]): (step.phase, step.why) for step in report.steps}


@pytest.mark.slow
def test_snapshot_create_uses_qm_for_a_vm_and_pct_for_a_container(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_without_snapshots())

    report = create(stage, "100,102", description="8.4 to 9.2")

    assert report.exit_code is ExitCode.OK
    assert sorted(stage.guest_commands) == [
        "pct snapshot 102 before --description '8.4 to 9.2'",
        "qm snapshot 100 before --description '8.4 to 9.2'",
    ]
    assert [stage.world.snapshots(vmid) for vmid in (100, 101, 102)] == [[NAME], [], [NAME]]


@pytest.mark.slow
def test_snapshot_create_keeps_each_node_busy_up_to_its_concurrency_limit(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_without_snapshots(30))
    stage.seconds["snapshot"] = 5.0
    before = stage.now

    report = create(stage, limits=Limits(2))

    assert report.state is RunState.DONE
    assert stage.tasks.peak == {"pve01": 2, "pve02": 2, "pve03": 2}
    assert all(stage.world.snapshots(100 + number) == [NAME] for number in range(30))
    assert stage.now - before < 1.15 * 30 * 5.0 / (3 * 2)


@pytest.mark.slow
def test_a_group_snapshot_starts_when_all_guests_are_unlocked_and_reports_the_spread(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_without_snapshots(12))
    conf = stage.world.config(100)
    conf.options["lock"] = "backup"
    stage.world.save(100, conf)
    stage.world.task("pve01", "vzdump", "")

    def finish_backup() -> None:
        assert not stage.guest_commands
        del conf.options["lock"]
        stage.world.save(100, conf)

    stage.call_later(60.0, finish_backup)

    report = create(stage, group=True, limits=Limits(1))

    assert report.state is RunState.DONE
    assert stage.tasks.peak == {"pve01": 4, "pve02": 4, "pve03": 4}
    times = [int(stage.world.config(100 + number).snapshots[NAME]["snaptime"]) for number in range(12)]
    spread = max(times) - min(times)
    assert spread <= 1
    assert [note.partition(",")[0] for note in report.notes] == [f"The snapshots were taken {spread} s apart"]


def test_a_group_snapshot_is_refused_for_all_guests_if_one_has_a_stale_lock(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_without_snapshots(3))
    conf = stage.world.config(100)
    conf.options["lock"] = "backup"
    stage.world.save(100, conf)

    refusals = plan_snapshot_creation(stage.process("one"), group=True).report.refusals

    assert refusals[0] == "create/100: VM 100 is locked (backup), but no task is running for it"
    assert len(refusals) == 3


@pytest.mark.slow
def test_snapshot_create_reports_guests_with_host_path_disks_and_snapshots_the_others(tmp_path: Path) -> None:
    cluster = make_storage_world()
    cluster.vm(100, "pve01", "scsi0: local-zfs:vm-100-disk-0\n")
    cluster.vm(103, "pve01", "scsi1: /dev/disk/by-id/ata-FAKE_DISK_0001,size=1000204888K\n")
    cluster.ct(105, "pve03", "rootfs: local-zfs:subvol-105-disk-0\nmp0: /srv/media,mp=/media\n")
    stage = Stage(tmp_path / "stage", cluster)

    report = plan_snapshot_creation(stage.process("one")).report

    assert report.refusals == ()
    assert [(finding.code, finding.evidence) for finding in report.findings] == [
        (
            "SNT-W-0032",
            (
                "103: scsi1 is the host path /dev/disk/by-id/ata-FAKE_DISK_0001, not a storage volume",
                "105: mp0 is the host path /srv/media, not a storage volume",
            ),
        )
    ]
    assert plan_snapshot_creation(stage.process("one"), "105").report.refusals == (
        "create/105: mp0 is the host path /srv/media, not a storage volume",
    )
    assert len(plan_snapshot_creation(stage.process("one"), group=True).report.refusals) == 3
    done = create(stage)
    assert (done.exit_code, outcome(done)[105]) == (
        ExitCode.STOPPED_MIDWAY,
        ("refused", "mp0 is the host path /srv/media, not a storage volume"),
    )
    assert stage.guest_commands == ["qm snapshot 100 before"]


def test_the_snapshot_plan_reports_a_name_that_exists_on_disk_but_not_in_the_config(tmp_path: Path) -> None:
    cluster = make_storage_world()
    for vmid in (200, 201):
        cluster.ct(vmid, "pve01", f"rootfs: local-zfs:subvol-{vmid}-disk-0,size=8G\n")
    cluster.pools.snapshot("subvol-200-disk-0", NAME, 1000.0, "pve01")
    stage = Stage(tmp_path / "stage", cluster)

    report = plan_snapshot_creation(stage.process("one")).report

    why = f"snapshot {NAME} exists on rpool/data/subvol-200-disk-0, but not in the guest's configuration"
    assert [(finding.code, finding.evidence) for finding in report.findings] == [("SNT-W-0033", (f"200: {why}",))]
    assert plan_snapshot_creation(stage.process("one"), "200").report.refusals == (f"create/200: {why}",)
    assert plan_snapshot_creation(stage.process("one"), name="other").report.findings == ()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("storage", "kind", "disk", "leftover"),
    [
        ("local-lvm", "lvmthin", "vm-100-disk-0", f"snap_vm-100-disk-0_{NAME}"),
        ("ceph", "rbd", "vm-100-disk-0", f"vm-100-disk-0@{NAME}"),
        ("tree", "btrfs", "100/vm-100-disk-0.raw", f"100/vm-100-disk-0@{NAME}"),
        ("files", "dir", "100/vm-100-disk-0.qcow2", f"100/vm-100-disk-0.qcow2:{NAME}"),
    ],
)
def test_a_name_that_exists_only_on_disk_is_also_found_on_other_storages(
    tmp_path: Path, storage: str, kind: str, disk: str, leftover: str
) -> None:
    cluster = make_storage_world()
    cluster.vm(100, "pve01", f"scsi0: {storage}:{disk},size=4G\n")
    cluster.storage_contents["pve01"] = {(storage, kind): (disk.removesuffix(".raw"), leftover)}
    process = Stage(tmp_path / "stage", cluster).process("one")

    why = f"snapshot {NAME} exists on {storage}:{disk}, but not in the guest's configuration"
    assert plan_snapshot_creation(process, "100").report.refusals == (f"create/100: {why}",)
    assert plan_snapshot_creation(process, "100", name="other").report.refusals == ()


@pytest.mark.slow
def test_a_shared_storage_has_one_snapshot_concurrency_limit_for_all_nodes(tmp_path: Path) -> None:
    cluster = make_storage_world()
    for number in range(9):
        cluster.vm(
            100 + number, f"pve{number % 3 + 1:02d}", f"scsi0: nas:{100 + number}/vm-{100 + number}-disk-0.qcow2\n"
        )
    stage = Stage(tmp_path / "stage", cluster)
    stage.seconds["snapshot"] = 5.0
    plan = plan_snapshot_creation(stage.process("one"), limits=Limits(2, 3))

    assert {use for lane in plan.lanes for use in lane.uses if use.name.startswith("storage")} == {
        Use("storage:nas", 3)
    }
    assert create(stage, limits=Limits(2, 3)).state is RunState.DONE


def test_snapshot_create_is_refused_if_a_guests_storage_is_nearly_full(tmp_path: Path) -> None:
    cluster = make_storage_world()
    cluster.vm(100, "pve01", "scsi0: local-zfs:vm-100-disk-0\n")
    cluster.vm(101, "pve02", "scsi0: local-zfs:vm-101-disk-0\nide2: local:iso/x.iso,media=cdrom\n")
    head = "Name Type Status Total Used Available %\n"
    rows = "local dir active 100 99 1 99.00%\nlocal-zfs zfspool active 100 91 9 91.00%\n"
    cluster["pve02"].overrides["room-storages"] = (0, head + rows, "")
    stage = Stage(tmp_path / "stage", cluster)

    report = plan_snapshot_creation(stage.process("one")).report

    assert report.refusals == ("SNT-W-0021:local-zfs",)
    assert [finding.evidence for finding in report.findings] == [("pve02: 91 % full",)]
    assert plan_snapshot_creation(stage.process("one"), full=95.0).report.refusals == ()
    assert plan_snapshot_creation(stage.process("one"), "100").report.refusals == ()


def test_snapshot_create_is_refused_if_the_usage_of_a_guests_storage_is_unknown(tmp_path: Path) -> None:
    cluster = make_storage_world()
    cluster.vm(100, "pve01", "scsi0: local-zfs:vm-100-disk-0\n")
    cluster.vm(101, "pve02", "scsi0: local-zfs:vm-101-disk-0\n")
    cluster["pve02"].overrides["room-storages"] = (124, "", "")
    stage = Stage(tmp_path / "stage", cluster)

    report = plan_snapshot_creation(stage.process("one")).report

    assert report.refusals == ("SNT-W-0025:local-zfs",)
    assert [finding.code for finding in report.findings] == ["SNT-W-0025", "OUT-W-0002"]
    assert report.findings[0].evidence == ("pve02: pvesm status returned no result",)
    assert plan_snapshot_creation(stage.process("one"), "100").report.refusals == ()


def test_the_snapshot_space_check_includes_the_ram_state_to_be_saved(tmp_path: Path) -> None:
    cluster = make_storage_world()
    for vmid in (100, 101):
        cluster.vm(vmid, "pve01", f"memory: 25600\nscsi0: local-zfs:vm-{vmid}-disk-0\n", status="running")
    rows = f"Name Type Status Total Used Available %\nlocal-zfs zfspool active {100 << 20} 0 {100 << 20} 0.00%\n"
    cluster["pve01"].overrides["room-storages"] = (0, rows, "")
    stage = Stage(tmp_path / "stage", cluster)

    report = plan_snapshot_creation(stage.process("one"), ram=True).report

    assert report.refusals == ("SNT-W-0021:local-zfs",)
    assert [finding.evidence for finding in report.findings] == [
        ("pve01: 101 % full including 101.0 GiB for the snapshots",)
    ]
    assert plan_snapshot_creation(stage.process("one"), "100", ram=True).report.refusals == ()
    assert plan_snapshot_creation(stage.process("one")).report.refusals == ()


def test_snapshot_create_is_refused_if_a_guest_already_has_a_snapshot_of_that_name(tmp_path: Path) -> None:
    cluster = world_without_snapshots(2)
    conf = cluster.config(100)
    conf.snapshots[NAME] = {"snaptime": "1780000000"}
    cluster.save(100, conf)

    report = plan_snapshot_creation(Stage(tmp_path / "stage", cluster).process("one")).report

    assert report.refusals == ("SNT-W-0026:before",)
    assert [(finding.message, finding.evidence) for finding in report.findings] == [
        ("these guests already have a snapshot named before: 100", ("100: taken at 2026-05-28T20:26:40Z",))
    ]


@pytest.mark.slow
def test_snapshot_create_saves_ram_only_for_running_vms(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_without_snapshots(6))

    create(stage, ram=True)

    with_ram = [line.split()[2] for line in stage.guest_commands if line.endswith("--vmstate 1")]
    assert sorted(with_ram) == ["101", "103"]


def test_snapshot_create_refuses_to_save_a_replicated_vms_ram_on_non_replicable_storage(tmp_path: Path) -> None:
    cluster = world_without_snapshots(2)
    for vmid in (110, 111):
        cluster.job(f"{vmid}-0", "pve02")
        cluster["pve01"].vms[vmid] = "running"
    conf = cluster.config(110)
    conf.options["vmstatestorage"] = "local"
    cluster.save(110, conf)
    stage = Stage(tmp_path / "stage", cluster)

    report = plan_snapshot_creation(stage.process("one"), ram=True).report

    assert report.refusals == ("SNT-W-0023:110",)
    assert report.findings[-1].message == (
        "replication of VM 110 would fail: the VM's RAM would be saved on storage local, which does not "
        "support replication"
    )
    assert plan_snapshot_creation(stage.process("one")).report.refusals == ()


def test_snapshot_create_skips_templates_and_with_only_running_also_stopped_guests(tmp_path: Path) -> None:
    cluster = world_without_snapshots(4)
    cluster.vm(200, "pve01", "template: 1\n")
    stage = Stage(tmp_path / "stage", cluster)
    plan = plan_snapshot_creation(stage.process("one"), only_running=True)

    assert [step.id for step in plan.report.steps] == ["create/101", "create/103"]
    assert [(finding.code, finding.message) for finding in plan.report.findings] == [
        ("SNT-I-0001", "skipping 1 template: 200")
    ]
    assert plan_snapshot_creation(stage.process("one"), "200").report.refusals == (
        "cannot take a snapshot of any of the selected guests",
    )


@pytest.mark.slow
def test_snapshot_create_waits_for_a_guests_backup_without_delaying_other_guests(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_without_snapshots(6))
    conf = stage.world.config(100)
    conf.options["lock"] = "backup"
    stage.world.save(100, conf)
    stage.world.task("pve01", "vzdump", "")

    def finish_backup() -> None:
        del conf.options["lock"]
        stage.world.save(100, conf)

    stage.call_later(60.0, finish_backup)
    assert [finding.code for finding in plan_snapshot_creation(stage.process("zero")).report.findings] == ["SNT-I-0002"]

    report = create(stage)

    assert report.state is RunState.DONE
    assert stage.guest_commands[-1] == "qm snapshot 100 before"


@pytest.mark.slow
def test_snapshot_create_does_not_treat_a_lock_as_stale_if_its_task_ended_mid_poll(tmp_path: Path) -> None:
    """Locks and tasks are not read at the same instant."""
    stage = Stage(tmp_path / "stage", world_without_snapshots(3))
    process = stage.process("one")
    plan, site, conf = plan_snapshot_creation(process), process.run_context(), stage.world.config(100)
    lock_per_poll = iter(({"lock": "backup"}, {}))

    def observe(sections: Reads) -> ClusterFacts:
        # The first poll runs under the lease and decides whether a guest is unlocked.
        if (lock := next(lock_per_poll, None)) is not None:
            conf.options = {key: value for key, value in conf.options.items() if key != "lock"} | lock
            stage.world.save(100, conf)
        return site.observe(sections)

    assert runs.start(plan, replace(site, observe=observe), RUN).state is RunState.DONE


@pytest.mark.slow
def test_snapshot_create_reuses_the_poll_under_the_lease_for_the_first_guests(tmp_path: Path) -> None:
    """Reusing the facts saves one poll of every node, so the first tasks start sooner."""
    stage = Stage(tmp_path / "stage", world_without_snapshots(3))
    process = stage.process("one")
    plan, site = plan_snapshot_creation(process), process.run_context()
    tasks_at_each_poll: list[int] = []

    def observe(sections: Reads) -> ClusterFacts:
        tasks_at_each_poll.append(len(stage.guest_commands))
        return site.observe(sections)

    assert runs.start(plan, replace(site, observe=observe), RUN).state is RunState.DONE
    assert tasks_at_each_poll[:2] == [0, 3]


def test_the_snapshot_plan_warns_about_stale_locks_and_an_unwritable_etc_pve(tmp_path: Path) -> None:
    cluster = world_without_snapshots(4)
    stage = Stage(tmp_path / "stage", cluster)
    assert plan_snapshot_creation(stage.process("one")).report.findings == ()
    conf = cluster.config(100)
    conf.options["lock"] = "backup"
    cluster.save(100, conf)
    cluster["pve02"].pmxcfs = "blocked"

    plan = plan_snapshot_creation(stage.process("one"))

    assert [(finding.code, finding.message) for finding in plan.report.findings] == [
        (
            "SNT-W-0004",
            (
                "/etc/pve is not known to be writable on pve02, so the snapshots of these guests cannot be "
                "changed now: 101"
            ),
        ),
        ("SNT-W-0003", "these guests are locked, but no task is running for them: 100"),
    ]


def test_snapshot_create_only_running_skips_a_guest_whose_state_is_unknown(tmp_path: Path) -> None:
    cluster = world_without_snapshots(4)
    cluster["pve02"].overrides["guest-processes"] = (1, "", "no such file")
    plan = plan_snapshot_creation(Stage(tmp_path / "stage", cluster).process("one"), only_running=True)

    assert [step.id for step in plan.report.steps] == ["create/103"]
    assert [(finding.code, finding.message) for finding in plan.report.findings] == [
        ("SNT-I-0005", "skipping guests that are not known to be running: 101")
    ]


@pytest.mark.slow
def test_failed_snapshots_do_not_stop_other_guests_and_a_rerun_takes_the_missing_ones(tmp_path: Path) -> None:
    cluster = world_without_snapshots(9)
    conf = cluster.config(107)
    conf.options["lock"] = "migrate"
    cluster.save(107, conf)
    stage = Stage(tmp_path / "stage", cluster)
    cluster.obstacles["snapshot", 101] = "snapshot feature is not available"
    kill_snapshot_task(stage, "snapshot", 105)

    report = create(stage)

    failed = {vmid: result for vmid, result in outcome(report).items() if result[0] != "done"}
    assert failed == {
        101: ("refused", "snapshot feature is not available (exit status 255)"),
        105: ("stuck", "the task was interrupted; the guest remains locked (snapshot)"),
        107: ("refused", "VM 107 is locked (migrate), but no task is running for it"),
    }
    assert (report.state, report.exit_code) == (RunState.PARTLY, ExitCode.NEEDS_HANDS)
    assert not journal_copies.read_runs(stage.process("two").run_context()).leases

    stage.world.obstacles.clear()
    del conf.options["lock"]
    stage.world.save(107, conf)
    assert plan_snapshot_creation(stage.process("three"), "101,104,107").report.refusals == ("SNT-W-0026:before",)
    again = create(stage, "101,104,107", accepts=(Accept("SNT-W-0026", NAME, "it is of just now"),))
    assert {vmid: result[0] for vmid, result in outcome(again).items()} == {101: "done", 104: "already", 107: "done"}


@pytest.mark.slow
def test_snapshot_create_retries_a_task_that_could_not_lock_the_config_file(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_without_snapshots(1))
    stage.call_later(12.0, stage.fail("^qm snapshot", "can't lock file '/var/lock/qemu-server/lock-100.conf'").remove)

    report = create(stage)

    assert outcome(report)[100][0] == "done"
    assert len(stage.guest_commands) > 1


@pytest.mark.slow
def test_snapshot_create_survives_a_short_quorum_loss_with_one_snapshot_per_guest(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_without_snapshots(18))
    stage.seconds["snapshot"] = 2.0

    def set_pmxcfs(state: str) -> None:
        for name in stage.world.nodes:
            stage.world[name].pmxcfs = state

    stage.call_later(3.0, lambda: set_pmxcfs("read-only"))
    stage.call_later(15.0, lambda: set_pmxcfs("running"))

    report = create(stage)

    assert {result[0] for result in outcome(report).values()} == {"done"}
    assert len(stage.guest_commands) > 18
    for number in range(18):
        conf = stage.world.config(100 + number)
        assert (list(conf.snapshots), "lock" in conf.options) == ([NAME], False)


def test_a_generated_snapshot_name_gets_a_suffix_if_it_is_already_taken(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_without_snapshots(2))
    name = "auto-20261121-032104"

    create(stage, "100", name)
    plan = plan_snapshot_creation(stage.process("two"), "@all", name)

    assert plan.premise.name == "auto-20261121-032104-2"


def test_snapshot_create_raises_a_usage_error_for_an_unknown_guest(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="guest 999 does not exist"):
        plan_snapshot_creation(Stage(tmp_path / "stage", world_without_snapshots()).process("one"), "999")


@pytest.mark.sweep
def test_snapshot_create_resumed_after_a_kill_takes_exactly_one_snapshot_per_guest(tmp_path: Path) -> None:
    uninterrupted = Stage(tmp_path / "calm", world_without_snapshots(4))
    points = KillPoints(uninterrupted)
    runs.start(plan_snapshot_creation(points.process), points.process.run_context(), RUN)

    for kill_point in points.each(5):
        stage = Stage(tmp_path / f"killed-{kill_point}", world_without_snapshots(4))
        process = stage.process("one", kill_at=kill_point)
        with pytest.raises(Killed):
            runs.start(plan_snapshot_creation(process), process.run_context(), RUN)
        report = resume_open_run(stage.process("two"), CreateSnapshots)
        if report is not None:
            assert report.state is RunState.DONE, (kill_point, report.steps)
            assert all(stage.world.snapshots(100 + number) == [NAME] for number in range(4)), kill_point
            assert len(stage.guest_commands) == 4, kill_point
