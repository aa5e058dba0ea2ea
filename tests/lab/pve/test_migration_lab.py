"""Test the output of the emulated `qm migrate` on lab nodes, and the disk contents that it transfers."""

from __future__ import annotations

import re

import pytest

from tests.lab.pve.captures import Capture, Shell, with_lab_node_names
from tests.support.scenarios.lab_pve_replication import (
    assert_matches_replication_capture,
    create_vm_on_zfs,
    mask_variable_output,
    nodes_without_scheduler,
    read_job_state,
)

__all__ = ["nodes_without_scheduler"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(240)]


def test_qm_migrate_matches_the_captures_for_invalid_requests_and_a_diskless_vm(nodes_without_scheduler: Shell) -> None:
    nodes_without_scheduler.out(
        "pve01", "qm create 100 --memory 64 && qm create 101 --memory 64 && qm create 102 --memory 64"
    )
    assert_matches_replication_capture(nodes_without_scheduler, "pve01", "qm/migrate-self")
    assert_matches_replication_capture(nodes_without_scheduler, "pve01", "qm/migrate-unknown-node")
    assert_matches_replication_capture(nodes_without_scheduler, "pve01", "qm/migrate-nodisk")
    nodes_without_scheduler.out("pve01", "qm start 100")
    assert_matches_replication_capture(nodes_without_scheduler, "pve01", "qm/migrate-running-offline")


def test_migrating_a_replicated_vm_copies_unreplicated_data_and_reverses_the_job(
    nodes_without_scheduler: Shell,
) -> None:
    disk = create_vm_on_zfs(nodes_without_scheduler, 103)
    nodes_without_scheduler.out(
        "pve01", "pvesr create-local-job 103-0 pve02 --rate 50 && pvesr create-local-job 103-1 pve03"
    )
    nodes_without_scheduler.out("pve01", "pvesr run --id 103-0")
    nodes_without_scheduler.out("pve01", f"echo last > {disk}")
    genuine = Capture.read("qm/migrate-zfs-replicated")

    code, out, err = nodes_without_scheduler.run("pve01", with_lab_node_names(genuine.command))

    state = (
        (r"\{\"local.*\}\}", "STATE"),
        (r"vm-103-disk-\d", "DISK"),
        (r"_1\d{9}__", "_EPOCH__"),
        (r"\d+(\.\d+)?[BK]\b", "SIZE"),
    )
    texts = [mask_variable_output(out), mask_variable_output(genuine.out)]
    for pattern, replacement in state:
        texts = [re.sub(pattern, replacement, text) for text in texts]
    assert (code, err) == (0, "")
    assert texts[0] == texts[1]
    assert nodes_without_scheduler.out("pve02", f"head -c 4 {disk}") == "last"
    jobs = nodes_without_scheduler.out("pve02", "pvesr list")
    assert re.search(r"^103-0 +local/pve01 ", jobs, re.M)
    assert re.search(r"^103-1 +local/pve03 ", jobs, re.M)
    assert read_job_state(nodes_without_scheduler, "pve02", 103, "pve01")["last_node"] == "pve01"


def test_live_migration_with_local_disks_leaves_the_vm_running_only_on_the_target(
    nodes_without_scheduler: Shell,
) -> None:
    disk = create_vm_on_zfs(nodes_without_scheduler, 104)
    nodes_without_scheduler.out("pve01", f"echo here > {disk} && qm start 104")
    refused = nodes_without_scheduler.run("pve01", "qm migrate 104 pve03 --online 1")
    assert (refused[0], "with-local-disks" in refused[1]) == (255, True)

    nodes_without_scheduler.out("pve01", "qm migrate 104 pve03 --online 1 --with-local-disks 1")

    assert nodes_without_scheduler.out("pve03", "qm status 104") == "status: running\n"
    assert nodes_without_scheduler.out("pve03", f"head -c 4 {disk}") == "here"
    assert not nodes_without_scheduler.ok("pve01", "ls /run/qemu-server/104.pid")
    assert "migrate" not in nodes_without_scheduler.out("pve03", "qm config 104")


def test_live_migration_to_a_node_without_a_replica_needs_force_and_no_snapshots(
    nodes_without_scheduler: Shell,
) -> None:
    create_vm_on_zfs(nodes_without_scheduler, 106)
    nodes_without_scheduler.out("pve01", "pvesr create-local-job 106-0 pve02 && qm start 106")
    move = "qm migrate 106 pve03 --online 1 --with-local-disks 1"
    code, _, err = nodes_without_scheduler.run("pve01", move)
    assert code != 0
    assert "not a replication target. Use 'force' to override." in err

    nodes_without_scheduler.out("pve01", "qm snapshot 106 before")
    code, out, _ = nodes_without_scheduler.run("pve01", f"{move} --force 1")
    assert code != 0
    assert "online storage migration not possible if non-replicated snapshot exists" in out

    nodes_without_scheduler.out("pve01", f"qm delsnapshot 106 before --force 1 && {move} --force 1")
    assert nodes_without_scheduler.out("pve03", "qm status 106") == "status: running\n"
