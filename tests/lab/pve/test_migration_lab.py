"""Test the output of the emulated `qm migrate` on lab nodes, and the disk contents that it transfers."""

from __future__ import annotations

import re

import pytest

from tests.lab.pve.captures import Capture, Shell, with_lab_node_names
from tests.support.scenarios.lab_pve_replication import entry, hold, machine, masked, nodes, synced

__all__ = ["nodes"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(240)]


def test_qm_migrate_matches_the_captures_for_invalid_requests_and_a_diskless_vm(nodes: Shell) -> None:
    nodes.out("pve01", "qm create 100 --memory 64 && qm create 101 --memory 64 && qm create 102 --memory 64")
    hold(nodes, "pve01", "qm/migrate-self")
    hold(nodes, "pve01", "qm/migrate-unknown-node")
    hold(nodes, "pve01", "qm/migrate-nodisk")
    nodes.out("pve01", "qm start 100")
    hold(nodes, "pve01", "qm/migrate-running-offline")


def test_migrating_a_replicated_vm_copies_unreplicated_data_and_reverses_the_job(nodes: Shell) -> None:
    disk = machine(nodes, 103)
    nodes.out("pve01", "pvesr create-local-job 103-0 pve02 --rate 50 && pvesr create-local-job 103-1 pve03")
    synced(nodes, "pve01", "103-0")
    nodes.out("pve01", f"echo last > {disk}")
    genuine = Capture.read("qm/migrate-zfs-replicated")

    code, out, err = nodes.run("pve01", with_lab_node_names(genuine.command))

    state = (
        (r"\{\"local.*\}\}", "STATE"),
        (r"vm-103-disk-\d", "DISK"),
        (r"_1\d{9}__", "_EPOCH__"),
        (r"\d+(\.\d+)?[BK]\b", "SIZE"),
    )
    texts = [masked(out), masked(genuine.out)]
    for pattern, replacement in state:
        texts = [re.sub(pattern, replacement, text) for text in texts]
    assert (code, err) == (0, "")
    assert texts[0] == texts[1]
    assert nodes.out("pve02", f"head -c 4 {disk}") == "last"
    jobs = nodes.out("pve02", "pvesr list")
    assert re.search(r"^103-0 +local/pve01 ", jobs, re.M)
    assert re.search(r"^103-1 +local/pve03 ", jobs, re.M)
    assert entry(nodes, "pve02", 103, "pve01")["last_node"] == "pve01"


def test_live_migration_with_local_disks_leaves_the_vm_running_only_on_the_target(nodes: Shell) -> None:
    disk = machine(nodes, 104)
    nodes.out("pve01", f"echo here > {disk} && qm start 104")
    refused = nodes.run("pve01", "qm migrate 104 pve03 --online 1")
    assert (refused[0], "with-local-disks" in refused[1]) == (255, True)

    nodes.out("pve01", "qm migrate 104 pve03 --online 1 --with-local-disks 1")

    assert nodes.out("pve03", "qm status 104") == "status: running\n"
    assert nodes.out("pve03", f"head -c 4 {disk}") == "here"
    assert not nodes.ok("pve01", "ls /run/qemu-server/104.pid")
    assert "migrate" not in nodes.out("pve03", "qm config 104")


def test_live_migration_to_a_node_without_a_replica_needs_force_and_no_snapshots(nodes: Shell) -> None:
    machine(nodes, 106)
    nodes.out("pve01", "pvesr create-local-job 106-0 pve02 && qm start 106")
    move = "qm migrate 106 pve03 --online 1 --with-local-disks 1"
    code, _, err = nodes.run("pve01", move)
    assert code != 0
    assert "not a replication target. Use 'force' to override." in err

    nodes.out("pve01", "qm snapshot 106 before")
    code, out, _ = nodes.run("pve01", f"{move} --force 1")
    assert code != 0
    assert "online storage migration not possible if non-replicated snapshot exists" in out

    nodes.out("pve01", f"qm delsnapshot 106 before --force 1 && {move} --force 1")
    assert nodes.out("pve03", "qm status 106") == "status: running\n"
