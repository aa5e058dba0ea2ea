"""Tests that the commands that pvefleet suggests repair a guest whose rollback task was killed on the node."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.corosync_lab import command_output, sh
from tests.support.fab_process import FabProcess
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

CONFIRM = ("--confirm", "900 good")
KILL_ROLLBACK = """\
until grep -q '^lock: rollback' /etc/pve/local/qemu-server/900.conf; do sleep 0.1; done
rm /etc/pvelab/durations.json
kill "$((0x$(grep -m1 qmrollback /var/log/pve/tasks/active | cut -d: -f3)))"
"""


@pytest.fixture
def failed_run(operator: Operator, lab: Lab, tmp_path: Path) -> Iterator[str]:
    """The ID of a rollback of VM 900 that has failed midway. VM 901 has a stale lock."""
    sh(lab, "pve01", "qm create 900 --memory 16 --scsi0 local-zfs:1 && qm start 900 && qm snapshot 900 good")
    sh(lab, "pve01", "echo '{\"qmrollback\": 60}' >/etc/pvelab/durations.json")
    sh(lab, "pve02", "qm create 901 --memory 16 && qm set 901 --lock backup")
    rollback = FabProcess(operator.hosts, tmp_path / "first", "snapshot.rollback", "900", "good", "--start", *CONFIRM)
    run = rollback.until("rollback/", "intent")["run"]
    sh(lab, "pve01", KILL_ROLLBACK)
    code, lines, err = rollback.end()
    assert code == 21, (lines[-1:], err)
    yield str(run)
    for node, vmid in (("pve01", 900), ("pve02", 901)):
        sh(lab, node, f"qm unlock {vmid}; qm stop {vmid}; qm destroy {vmid}")


def is_repaired(lab: Lab) -> bool:
    is_running = command_output(lab, "pve01", "qm", "status", "900").strip() == "status: running"
    return is_running and "lock:" not in command_output(lab, "pve01", "qm", "config", "900")


def test_failed_rollback_does_not_block_another_guest_and_the_advised_resume_repairs_it(
    operator: Operator, lab: Lab, failed_run: str, tmp_path: Path
) -> None:
    operator.change(tmp_path / "rescue", "guest.unlock", "901")

    (finding,) = (found for found in operator.status().document["findings"] if found["subject"] in (failed_run, "900"))
    assert "guest 900 is locked (rollback)" in finding["evidence"][-1]
    resumed = operator.fab(*shlex.split(finding["commands"][0])[1:], "--yes")

    assert resumed.exit == 0, resumed.out + resumed.err
    assert is_repaired(lab)
    assert operator.status().exit == 0


def test_undo_of_a_failed_rollback_suggests_a_command_that_repairs_the_guest(
    operator: Operator, lab: Lab, failed_run: str
) -> None:
    undone = operator.fab("run.undo", failed_run, "--yes", "--json")
    assert undone.exit == 21, undone.out
    report = json.loads(undone.out.splitlines()[-1])

    repeated = operator.fab(*shlex.split(report["next_command"])[1:], *CONFIRM)

    assert repeated.exit == 0, repeated.out + repeated.err
    assert is_repaired(lab)
