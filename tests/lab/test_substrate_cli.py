"""Test the `inv lab.*` tasks by running them as a subprocess."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block

pytestmark = pytest.mark.lab

TREE = Path(__file__).parents[2]


def inv(*args: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "invoke", *args],
        cwd=TREE,
        input=stdin,
        capture_output=True,
        text=True,
        timeout=100,
        check=False,
    )


def test_inv_lab_up_status_and_down_start_show_and_stop_a_lab(state_dir: Path) -> None:
    block = free_block(147)

    up = inv("lab.up", "--blank", "--state", str(state_dir), "--block", str(block))
    status = inv("lab.status", "--state", str(state_dir))
    down = inv("lab.down", "--state", str(state_dir))

    assert up.returncode == 0, up.stderr
    assert f"ready: pve01 to pve03, inventory {state_dir}/hosts.toml" in up.stdout
    assert "3 nodes, no cluster, Proxmox VE 9.2 emulated" in status.stdout
    rows = [line.split() for line in status.stdout.splitlines() if line.startswith("pve")]
    assert [[*row[:2], *row[3:]] for row in rows] == [
        [f"pve0{number}", "running", "up", "up", f"127.{block}.1.{number}:2222"] for number in (1, 2, 3)
    ]
    assert (down.returncode, down.stdout) == (0, "the lab is stopped\n")


def test_inv_lab_exec_forwards_stdin_stdout_and_the_exit_status(lab: Lab) -> None:
    result = inv("lab.exec", "pve02", "--state", str(lab.state.path), "--", "sh", "-c", "cat; exit 7", stdin="given")

    assert (result.returncode, result.stdout) == (7, "given")


def test_inv_lab_fault_tasks_report_their_effect_and_lab_status_shows_it(lab: Lab) -> None:
    def run_task(*args: str) -> str:
        result = inv(args[0], *args[1:], "--state", str(lab.state.path))
        assert result.returncode == 0, result.stderr
        return result.stdout

    assert run_task("lab.cut", "pve03", "--link", "1") == "link 1 of pve03 is disconnected\n"
    assert run_task("lab.cut", "pve02", "--outside") == "every link from this workstation to pve02 is disconnected\n"
    assert run_task("lab.hang", "pve02") == "/etc/pve hangs on pve02\n"
    assert run_task("lab.partition", "pve01,pve02/pve03") == "partitioned: pve01,pve02 / pve03\n"
    assert run_task("lab.kill", "pve03") == "pve03 is powered off\n"
    assert run_task("lab.bmc", "pve03") == "Chassis Power is off\n"
    assert "a simulated offset of -3 s" in run_task("lab.skew", "pve01", "--seconds", "-3")
    assert "a simulated round-trip time of 8 ms" in run_task("lab.latency", "pve01", "--milliseconds", "8")
    status = run_task("lab.status")
    assert "date -3 s, simulated\n" in status
    assert "ping 8 ms, simulated\n" in status
    assert [line for line in status.splitlines() if len(line) > 80 and "hosts.toml" not in line] == []
    assert "partition: pve01, pve02 / pve03" in status
    assert [line.split()[3:] for line in status.splitlines() if line.startswith("pve0")][1:] == [
        ["up", "up", "cut", "pmxcfs", "hung"],
        ["up", "cut", f"127.{lab.spec.block}.1.3:2222"],
    ]
    assert run_task("lab.unhang", "pve02") == "/etc/pve responds again on pve02\n"
    assert run_task("lab.start", "pve03") == "pve03 is booting\n"
    assert run_task("lab.uninstall", "pve01") == "removed corosync-qdevice from pve01\n"
    assert (
        run_task("lab.qnetd") == f"qnetd is up: 10.77.0.250 for the nodes, 127.{lab.spec.block}.1.250:2222 from here\n"
    )
    status = run_task("lab.status")
    assert " without corosync-qdevice\n" in status
    assert "\nqnetd running " in status
    assert run_task("lab.install", "pve01") == "reinstalled corosync-qdevice on pve01\n"
    assert run_task("lab.freeze", "pve03") == "pve03 is frozen\n"
    assert run_task("lab.thaw", "pve03") == "pve03 is running again\n"
    assert run_task("lab.heal", "pve03", "--link", "1") == "link 1 of pve03 is connected\n"
    assert run_task("lab.join") == "the network partition is removed\n"


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        (["lab.status"], "no lab is running here. Start one: inv lab.up"),
        (["lab.up", "--nodes", "many"], "--nodes must be a number, not 'many'"),
        (["lab.up", "--nodes", "1"], "a lab has 2 to 32 nodes, not 1"),
        (["lab.up", "--osds", "2"], "--osds must be 1 or 2, and requires --ceph"),
        (["lab.exec", "pve01"], "no command was given. Usage: inv lab.exec NODE -- COMMAND"),
    ],
)
def test_inv_lab_task_errors_print_one_line_on_stderr_and_exit_with_3(
    tmp_path: Path, words: list[str], reason: str
) -> None:
    result = inv(*words, "--state", str(tmp_path))

    assert (result.returncode, result.stdout, result.stderr) == (3, "", f"lab: {reason}\n")
