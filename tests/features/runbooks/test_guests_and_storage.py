"""Test the branches of the guest and storage runbooks. Their checks run against stubs of the native programs."""

from __future__ import annotations

import shlex
import subprocess
from collections.abc import Callable, Iterable
from pathlib import Path

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.features.runbooks.filled import Condition, FilledStep
from pvefleet.features.runbooks.list_show_print_command import printable_runbook, show_runbook
from tests.support.drain_stage import make_ceph_world, make_drain_world
from tests.support.fleets import fleet_of
from tests.support.in_memory.state.backups import listing_with
from tests.support.in_memory.world import World

Holds = Callable[..., bool]
VM_ARCHIVE = "nas:backup/vzdump-qemu-200-2026_01_02-03_04_05.vma.zst"
CT_ARCHIVE = "pbs:backup/ct/200/2026-01-02T03:04:05Z"


@pytest.fixture
def holds(tmp_path: Path) -> Holds:
    """Return a function that tests conditions. Its keyword arguments are the outputs of programs."""

    def run(conditions: Iterable[Condition], **outputs: str) -> bool:
        for program, output in outputs.items():
            (tmp_path / program).write_text(f"#!/bin/sh\nprintf '%s\\n' {shlex.quote(output)}\n")
            (tmp_path / program).chmod(0o755)
        lines = [condition.test.line.replace("/etc/pve/", "./") for condition in conditions]
        environment = {"PATH": f"{tmp_path}:/usr/bin:/bin"}
        statuses = {subprocess.call(["sh", "-c", line], env=environment, cwd=tmp_path) for line in lines}
        assert lines
        assert statuses <= {0, 1}
        return statuses == {0}

    return run


def steps(world: World, name: str, *settings: str, language: str = "en") -> tuple[FilledStep, ...]:
    return show_runbook(fleet_of(world), name, settings=settings, language=language).runbook.steps


def restore_page(world: World, *settings: str) -> tuple[FilledStep, ...]:
    return printable_runbook(fleet_of(world), "guest-from-backup", settings=settings, language="en").copies[0].steps


def step_titled(all_steps: Iterable[FilledStep], start: str) -> FilledStep:
    return next(step for step in all_steps if step.title.startswith(start))


def commands(all_steps: Iterable[FilledStep]) -> list[str]:
    return [str(command) for step in all_steps for command in step.native]


def with_backup(archive: str) -> World:
    world = make_drain_world()
    for node in world.nodes.values():
        node.overrides["backups"] = listing_with(archive, 200, size=4096)
    return world


def with_replicated_guest(*, exists: bool = True) -> World:
    """Return a cluster with VM 200 on pve02, its replica on pve03, and a backup that all nodes can read."""
    world = with_backup(VM_ARCHIVE)
    if exists:
        world.vm(200, "pve02", "hookscript: nas:snippets/hook\nscsi0: local-zfs:vm-200-disk-0,size=4G\n")
    world.job("200-0", "pve03", on="pve02", exists=False)
    world.pools.snapshot("vm-200-disk-0", "__replicate_200-0_1700000000__", 300, "pve02", "pve03")
    return world


@pytest.mark.parametrize(
    ("archive", "restore", "unit"),
    [
        (VM_ARCHIVE, f"qmrestore {VM_ARCHIVE} 200", "200.scope"),
        (CT_ARCHIVE, f"pct restore 200 {CT_ARCHIVE}", "pve-container@200"),
    ],
)
def test_guest_from_backup_runbook_restores_a_deleted_guest_as_vm_or_container_according_to_its_archive(
    archive: str, restore: str, unit: str
) -> None:
    runbook_steps = restore_page(with_backup(archive), "guest=200", "storage=local-zfs")

    step = step_titled(runbook_steps, "Restore")
    assert commands([step]) == [f"pve01# {restore} --storage local-zfs"]
    assert [check.test.node for check in step.before if unit in check.words] == ["pve01", "pve02", "pve03"]
    assert not any(" mv " in line for line in commands(runbook_steps))


@pytest.mark.parametrize("language", ["en", "fr"])
def test_guest_from_backup_runbook_uses_pvefleet_tasks_instead_of_native_restore_commands(language: str) -> None:
    world = with_replicated_guest()
    world["pve02"].vms[200] = "running"

    runbook_steps = steps(world, "guest-from-backup", "guest=200", language=language)

    assert [" ".join(command) for step in runbook_steps for command in step.pvefleet] == [
        "guest.backups 200 -o wide",
        f"guest.restore 200 --as 999999999 --archive {VM_ARCHIVE} --to pve02 --plan",
        "guest.stop 200",
        f"guest.restore 200 --archive {VM_ARCHIVE} --to pve02 --start all",
        "replication.run 200-0",
    ]
    assert not any(word in line for line in commands(runbook_steps) for word in ("qmrestore", " mv ", "zfs rename"))


def test_guest_from_backup_runbook_passes_the_storage_parameter_to_guest_restore() -> None:
    runbook_steps = steps(with_replicated_guest(), "guest-from-backup", "guest=200", "storage=local-lvm")

    restores = [
        " ".join(command) for step in runbook_steps for command in step.pvefleet if command[0] == "guest.restore"
    ]
    assert ["--storage local-lvm" in command for command in restores] == [True]


def test_guest_from_backup_runbook_does_not_start_a_guest_with_a_disk_excluded_from_backups() -> None:
    world = with_replicated_guest()
    world.shared.confs["pve02", "qemu", 200] += "scsi9: local-zfs:vm-200-disk-9,backup=0,size=4G\n"

    runbook_steps = steps(world, "guest-from-backup", "guest=200")

    assert any(" ".join(command).endswith("--start none") for step in runbook_steps for command in step.pvefleet)


@pytest.mark.parametrize(
    "archive", ["/mnt/usb/vzdump-qemu-200-2026_01_02-03_04_05.vma", "nas:backup/vzdump-qemu-x.vma"]
)
def test_guest_from_backup_runbook_uses_qmrestore_for_an_archive_that_is_not_a_listed_restore_point(
    archive: str,
) -> None:
    runbook_steps = steps(with_replicated_guest(), "guest-from-backup", "guest=200", f"archive={archive}")

    assert commands([step_titled(runbook_steps, "Restore")]) == [f"pve02# qmrestore {archive} 200"]


def test_guest_from_backup_runbook_refuses_a_vmid_that_has_neither_a_guest_nor_a_backup() -> None:
    with pytest.raises(UsageError, match="neither a guest with this VMID nor a backup"):
        steps(with_backup(VM_ARCHIVE), "guest-from-backup", "guest=201")


def test_guest_from_backup_runbook_defaults_to_the_original_node_and_storages() -> None:
    restore = step_titled(restore_page(with_replicated_guest(), "guest=200"), "Restore")

    assert commands([restore]) == [f"pve02# qmrestore {VM_ARCHIVE} 200"]


def test_guest_from_backup_runbook_reads_the_config_from_the_archive_before_any_change() -> None:
    first, second, *_ = restore_page(with_replicated_guest(), "guest=200")

    assert commands([first])[-1] == f"pve02# pvesm extractconfig {VM_ARCHIVE}"
    assert second.human


@pytest.mark.parametrize(("volume", "removed"), [("200/vm-200-cloudinit.qcow2", True), ("vm-200-disk-0", False)])
def test_guest_from_backup_runbook_removes_an_old_cloud_init_volume_before_the_restore(
    holds: Holds, volume: str, *, removed: bool
) -> None:
    runbook_steps = restore_page(with_replicated_guest(), "guest=200")
    step = step_titled(runbook_steps, "Remove the old cloud-init")

    assert holds(step.when, pvesm=f"local-zfs:{volume} raw images 4194304 200") is removed
    assert int(step.id) + 1 == int(step_titled(runbook_steps, "Restore").id)


def test_guest_from_backup_runbook_keeps_the_ha_resource_and_mentions_disks_excluded_from_backups() -> None:
    runbook_steps = restore_page(with_replicated_guest(), "guest=200")

    assert [line for line in commands(runbook_steps) if "ha-manager" in line] == [
        f"pve02# ha-manager set vm:200 --state {state}" for state in ("disabled", "ignored", "started")
    ]
    assert "`backup=0`" in step_titled(runbook_steps, "Review").prose[0]


@pytest.mark.parametrize("exists", [True, False])
@pytest.mark.parametrize(("to", "target"), [("pve02", "pve03"), ("pve03", "pve02")])
def test_guest_from_backup_runbook_enables_replication_only_after_the_old_replica_is_renamed(
    to: str, target: str, *, exists: bool
) -> None:
    world = with_replicated_guest(exists=exists)

    runbook_steps = restore_page(world, "guest=200", f"to={to}", "storage=local-zfs")

    operations = ("pvesr disable", "qmrestore", "zfs rename", "pvesr enable")
    order = [(line[:5], operation) for line in commands(runbook_steps) for operation in operations if operation in line]
    assert order == list(zip((to, to, target, to), operations, strict=True))
    assert [check.test.node for check in step_titled(runbook_steps, "Resume").before] == [target, target]


@pytest.mark.parametrize("enabled", ["yes", "no"])
def test_guest_from_backup_runbook_requires_replication_disabled_to_restore_and_enabled_to_return_to_ha(
    holds: Holds, enabled: str
) -> None:
    runbook_steps = restore_page(with_replicated_guest(), "guest=200")
    jobs = f"JobID Target Schedule Rate Enabled\n200-0 local/pve03 */15 - {enabled}\n2000-0 local/pve03 */15 - yes"

    assert holds(step_titled(runbook_steps, "Restore").before[-1:], pvesr=jobs) is (enabled == "no")
    assert holds(step_titled(runbook_steps, "Return").before, pvesr=jobs) is (enabled == "yes")


@pytest.mark.parametrize(
    ("log", "renamed"),
    [
        ("No common base snapshot on volume(s) local-zfs:vm-200-disk-1,local-zfs:vm-200-disk-0", True),
        ("volume 'rpool/data/vm-200-disk-0' already exists", True),
        ("No common base snapshot on volume(s) local-zfs:vm-200-disk-01", False),
        ("full sync 'local-zfs:vm-200-disk-0'\ncannot receive new filesystem stream: out of space", False),
    ],
)
def test_replication_broken_runbook_renames_only_a_replica_that_the_job_log_reports_as_conflicting(
    holds: Holds, log: str, *, renamed: bool
) -> None:
    step = step_titled(steps(with_replicated_guest(), "replication-broken", "job=200-0"), "Set aside")

    assert holds(step.when, tail=log, zfs="NAME\nrpool/data/vm-200-disk-0") is renamed


@pytest.mark.parametrize(("written", "offered"), [("0", False), ("1048576", True)])
def test_replication_broken_runbook_protects_unreplicated_data_before_it_repairs_the_job(
    holds: Holds, written: str, *, offered: bool
) -> None:
    runbook_steps = steps(with_replicated_guest(), "replication-broken", "job=200-0")

    assert holds(step_titled(runbook_steps, "Protect").when[1:], zfs=written) is offered
    assert int(step_titled(runbook_steps, "Protect").id) < int(step_titled(runbook_steps, "Refresh the SSH").id)


@pytest.mark.parametrize(
    ("task", "allowed"),
    [
        ("qmclone:110", False),
        ("vzclone:102", False),
        ("vzdump:", False),
        ("qmigrate:100", False),
        ("qmstart:1000", True),
    ],
)
def test_guest_locked_runbook_keeps_the_lock_while_a_task_with_any_vmid_may_hold_it(
    holds: Holds, task: str, *, allowed: bool
) -> None:
    step = step_titled(steps(make_drain_world(), "guest-locked", "guest=100"), "Remove")

    assert holds(step.before[:1], pvenode=f"UPID:pve02:00000BAD:00001234:6A000000:{task}:root@pam: RUNNING") is allowed


@pytest.mark.parametrize(
    ("lock", "allowed"),
    [("backup", True), ("suspending", True), ("suspended", False), ("rollback", False), ("create", False)],
)
def test_guest_locked_runbook_does_not_remove_suspended_rollback_or_create_locks(
    holds: Holds, tmp_path: Path, lock: str, *, allowed: bool
) -> None:
    (tmp_path / "local/qemu-server").mkdir(parents=True)
    (tmp_path / "local/qemu-server/100.conf").write_text(f"#create\nlock: {lock}\n")

    assert holds(step_titled(steps(make_drain_world(), "guest-locked", "guest=100"), "Remove").before[1:]) is allowed


@pytest.mark.parametrize(("lock", "checked"), [("migrate", True), ("clone", True), ("backup", False)])
def test_guest_locked_runbook_checks_the_other_nodes_for_a_migrate_or_clone_lock(
    holds: Holds, lock: str, *, checked: bool
) -> None:
    others = [step for step in steps(make_drain_world(), "guest-locked", "guest=100") if step.title.startswith("Check")]

    assert [step.before[0].test.node for step in others] == ["pve01", "pve03"]
    assert holds(others[0].when, qm=f"lock: {lock}") is checked


@pytest.mark.parametrize(
    ("usage", "first"), [("zfs 100%", "in the root pool"), ("ext4 97%", "on the root file system")]
)
def test_disk_full_runbook_frees_the_root_pool_first_if_the_root_file_system_is_zfs(
    holds: Holds, usage: str, first: str
) -> None:
    freeing = (step for step in steps(make_drain_world(), "disk-full", "node=pve02") if step.title.startswith("Free"))

    assert next(step for step in freeing if holds(step.when, df=usage)).title == f"Free space {first}"


@pytest.mark.parametrize(("usage", "is_full"), [("40% 100%", True), ("94% 9%", False), ("10% -", False)])
def test_disk_full_runbook_treats_the_root_file_system_as_full_without_free_space_or_inodes(
    holds: Holds, usage: str, *, is_full: bool
) -> None:
    step = step_titled(steps(make_drain_world(), "disk-full", "node=pve02"), "Free space on the root")

    assert (holds(step.when, df=usage), holds(step.after, df=usage)) == (is_full, not is_full)


@pytest.mark.parametrize(("metadata", "is_full"), [("97.31", True), ("9.97", False)])
def test_disk_full_runbook_detects_full_lvm_thin_pool_metadata(holds: Holds, metadata: str, *, is_full: bool) -> None:
    step = step_titled(steps(make_drain_world(), "disk-full", "node=pve02"), "Extend")

    assert holds(step.when, pvesm="local-lvm lvmthin active 9 1 8 11.11%", lvs=f"pve data {metadata}") is is_full


@pytest.mark.parametrize(("quorum", "joined"), [("0,1,2 pve01,pve02,pve03", True), ("0,2 pve01,pve03", False)])
def test_disk_full_runbook_starts_the_ceph_monitor_and_verifies_that_it_rejoins_the_quorum(
    holds: Holds, quorum: str, *, joined: bool
) -> None:
    step = step_titled(steps(make_ceph_world(), "disk-full", "node=pve02"), "Start Ceph monitor")
    stat = f"e1: 3 mons at {{pve02=[v2:10.77.0.2:3300/0]}}, election epoch 6, leader 0 pve01, quorum {quorum}"

    assert commands([step])[-1] == "pve02# systemctl start ceph-mon@pve02"
    assert holds(step.after, ceph=stat) is joined


@pytest.mark.parametrize(("status", "paused"), [("io-error", True), ("running", False)])
def test_disk_full_runbook_resumes_vms_that_were_paused_by_an_io_error(
    holds: Holds, status: str, *, paused: bool
) -> None:
    step = step_titled(steps(make_drain_world(), "disk-full", "node=pve02"), "Resume")

    assert holds(step.when, qm=f"100 web {status} 512 4.00 77") is paused


@pytest.mark.parametrize(("kind", "applies"), [("nfs", True), ("pbs", True), ("iscsi", False), ("zfspool", False)])
def test_storage_hangs_runbook_stops_for_a_storage_that_is_not_a_network_share(
    holds: Holds, tmp_path: Path, kind: str, *, applies: bool
) -> None:
    (tmp_path / "storage.cfg").write_text(f"nfs: nas2\n\n{kind}: nas\n")
    first = steps(make_drain_world(), "storage-hangs", "storage=nas")[0]

    assert holds(first.before[1:]) is applies
    assert "`multipath -ll`" in first.otherwise


@pytest.mark.parametrize("language", ["en", "fr"])
@pytest.mark.parametrize(("node", "warned"), [("pve01", False), ("pve02", True), ("pve03", True)])
def test_encrypted_datasets_runbook_warns_of_replication_limits_on_nodes_with_a_replicated_guest(
    node: str, language: str, *, warned: bool
) -> None:
    runbook_steps = steps(with_replicated_guest(), "encrypted-datasets", f"node={node}", language=language)

    assert ("`libpve-storage-perl` 9.1.3" in repr(runbook_steps)) is warned
