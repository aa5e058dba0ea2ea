"""Restore tests on a lab: passed, failed, and interrupted by a power loss."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.fab_process import FabProcess, resume
from tests.support.waiting import wait_for_script
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

NOTHING_LEFT = (
    "! grep 10001 /etc/pve/.vmlist && ! zfs list -H -o name | grep 10001 && "
    "! ls /etc/systemd/system /etc/systemd/system/timers.target.wants /var/lib/pvefleet | grep restore-test"
)


def back_up(lab: Lab, vmid: int, options: str) -> None:
    """Create a small VM on pve01 that exists only for this test, and back it up."""
    create = f"qm create {vmid} --name app{vmid} --memory 64 --scsi0 local-zfs:1 --net0 virtio,bridge=vmbr0 {options}"
    code, _, error = lab.exec("pve01", ["sh", "-ec", f"{create}; vzdump {vmid} --storage local"])
    assert code == 0, error


def test_passed_and_failed_restore_tests_leave_no_guest_and_appear_in_the_drill(operator: Operator, lab: Lab) -> None:
    back_up(lab, 150, "--onboot 1 --protection 1")
    back_up(lab, 151, "--agent 1")
    back_up(lab, 152, "")
    wait_for_script(lab, "pve01", "truncate -s -9 /var/lib/vz/dump/vzdump-qemu-152-*.zst")
    original = wait_for_script(lab, "pve01", "cat /etc/pve/local/qemu-server/15?.conf; pvesm list local-zfs")

    result = operator.fab("guest.restore", "150-152", "--test", "--agent-timeout", "1", "--yes", seconds=200)

    assert result.exit == 21, result.out + result.err
    assert "VM 150: test passed" in result.out + result.err
    wait_for_script(lab, "pve01", NOTHING_LEFT, 1)
    assert wait_for_script(lab, "pve01", "cat /etc/pve/local/qemu-server/15?.conf; pvesm list local-zfs") == original
    drill = operator.fab("runbook.drill", "--json")
    tests = {guest["vmid"]: guest["restore_test"] for guest in drill.document["guests"] if guest["restore_test"]}
    assert {vmid: test["passed"] for vmid, test in tests.items()} == {150: True, 151: False, 152: False}
    assert "guest agent did not answer" in tests[151]["reason"]
    assert "premature end" in tests[152]["reason"]
    assert {("GRT-W-0001", "151"), ("GRT-W-0001", "152")} <= set(drill.findings)


def test_restore_test_guest_is_removed_by_a_timer_after_a_power_loss_and_the_run_resumes(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    back_up(lab, 153, "--onboot 1 --agent 1")
    run = FabProcess(operator.hosts, tmp_path / "first", "guest.restore", "153", "--test", "--yes")
    run_id = run.until_waiting("test/153", why="waiting up to")["run"]
    run.kill()
    assert "net0" not in wait_for_script(lab, "pve01", "qm config 1000153")

    lab.kill("pve01")
    lab.start("pve01")
    wait_for_script(lab, "pve01", "grep aborted /etc/pve/pvefleet-restore-tests/153.json", 150)
    wait_for_script(lab, "pve01", NOTHING_LEFT, 30)

    answer = """{"execute":"x-lab-set","arguments":{"agent":"thawed"}}"""
    connect = "import socket; s = socket.socket(socket.AF_UNIX); s.connect('/run/qemu-server/1000153.qmp')"
    agent = f"{connect}; s.recv(999); s.sendall(b'{answer}\\n'); s.recv(999)"
    lab.exec("pve01", ["systemd-run", "sh", "-c", 'until python3 -c "$0"; do sleep 1; done', agent])
    code, report, error = resume(operator.hosts, tmp_path / "second", run_id)

    assert code == 0, (report, error)
    assert "the guest agent answered" in " ".join(report["notes"])
    wait_for_script(lab, "pve01", NOTHING_LEFT, 1)
