"""A fixture and helpers for testing the lab's emulation of storage replication against captures of real nodes."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator

import pytest

from tests.lab.pve.captures import Capture, Shell, mask_cluster_details, with_lab_node_names

STATE = "/var/lib/pve-manager/pve-replication-state.json"
DISK = "/dev/zvol/rpool/data/vm-{}-disk-0"
DURATIONS = "/etc/pvelab/durations.json"
SET_TIME_SCALE = 'sed -i \'s/"scale": [0-9.]*/"scale": {}/\' /etc/pvelab/node.json'
_TIMES = [
    (r"\d{4}-\d\d-\d\d([ _])\d\d:\d\d:\d\d", r"TIME\1"),
    (r"duration \d\d:\d\d:\d\d", "duration"),
    (r"\b17\d{8}\b", "EPOCH"),
    (r"\b\d+\.\d{5,6}\b", "SECONDS"),
    (r"[0-9a-f]{40}", "DIGEST"),
    (r"localzfs", "local-zfs"),
    (r" +", " "),
]


def mask_variable_output(text: str) -> str:
    for pattern, replacement in _TIMES:
        text = re.sub(pattern, replacement, mask_cluster_details(text))
    return text


def assert_matches_replication_capture(shell: Shell, node: str, case: str) -> None:
    """Assert that a command gives the captured result, after masking what differs between any two replication runs."""
    capture = Capture.read(case)
    code, out, err = shell.run(node, with_lab_node_names(capture.command))
    assert (mask_variable_output(out), mask_variable_output(err), code) == (
        mask_variable_output(capture.out),
        mask_variable_output(capture.err),
        capture.code,
    )


@pytest.fixture
def nodes_without_scheduler(shell: Shell) -> Iterator[Shell]:
    """Yield a shell with the schedulers stopped, so that only the test runs jobs.

    Afterwards, remove all guests, jobs and volumes.
    """
    for node in shell.lab.names:
        shell.until(node, "test -s /etc/pve/nodes/$(uname -n)/ssh_known_hosts")
        shell.out(node, "systemctl stop pvescheduler")
    yield shell
    shell.lab.restore()
    for node in shell.lab.names:
        shell.out(node, SET_TIME_SCALE.format(0.25))
        shell.out(node, f"rm -rf {DURATIONS} {STATE} /var/lib/vz/images; pkill -f '^/usr/bin/kvm -id' || :")
        shell.out(node, "for d in $(zfs list -Ho name | grep /data/); do zfs destroy -r $d; done")
        shell.until(node, "systemctl start pvescheduler")
    shell.until("pve01", "rm -f /etc/pve/nodes/*/*/*.conf /etc/pve/replication.cfg")


def create_vm_on_zfs(shell: Shell, vmid: int, node: str = "pve01") -> str:
    """Create a VM with one disk on ZFS, and return the disk's path."""
    shell.out(node, f"qm create {vmid} --memory 64 --scsi0 local-zfs:1")
    return DISK.format(vmid)


def read_job_state(shell: Shell, node: str, vmid: int, target: str) -> dict[str, object]:
    return dict(json.loads(shell.out(node, f"cat {STATE}"))[str(vmid)][f"local/{target}"])


def snapshots(shell: Shell, node: str, vmid: int) -> list[str]:
    lines = shell.out(node, f"zfs list -H -o name -t snapshot rpool/data/vm-{vmid}-disk-0").split()
    return [line.partition("@")[2] for line in lines]
