"""lost-node is resumed on a lab after the operator has acted by hand, and after the node has returned."""

from __future__ import annotations

import os
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from lab.client import Lab
from lab.scenes import power_off, shell
from tests.support.terminal import open_terminal
from tests.support.waiting import wait_for_script
from tests.system.conftest import CHANGE_SECONDS, ROOT, Operator, wait_until_healthy

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

DATA_LOSS = "pve02, accept data loss"


def create_replicated_vm(lab: Lab, vmid: int) -> None:
    shell(lab, "pve02", f"qm create {vmid} --memory 16 --onboot 1 --scsi0 local-zfs:1 --start 1")
    job = f"pvesr create-local-job {vmid}-0 pve03 --schedule yearly"
    shell(lab, "pve02", f"{job}; until pvesr run --id {vmid}-0; do sleep 2; done", seconds=90)


def interrupt_lost_node_at_the_failover(operator: Operator, state: Path) -> None:
    variables = {"PVEFLEET_HOSTS": str(operator.hosts), "PVEFLEET_STATE": str(state), "NO_COLOR": "1"}
    argv = [Path(sys.executable).with_name("fab"), "runbook.run", "lost-node", "--set", "node=pve02", "--yes"]
    with open_terminal(200) as screen:
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), screen.program_fd)
        with subprocess.Popen(argv, cwd=ROOT, env=os.environ | variables, start_new_session=True, **streams) as running:
            try:
                assert screen.has(f"'{DATA_LOSS}' to continue", seconds=120), screen.written
                os.killpg(running.pid, signal.SIGINT)
                assert screen.has("was interrupted", seconds=60), screen.written
            finally:
                running.kill()


def next_arguments(output: str) -> list[str]:
    return shlex.split(output.splitlines()[-1].removeprefix("next: "))[1:]


def test_a_resumed_runbook_fails_over_the_guest_that_the_operators_own_failover_has_left(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    state = {"PVEFLEET_STATE": str(tmp_path)}
    for vmid in (920, 921):
        create_replicated_vm(lab, vmid)
    power_off(lab, "pve02")
    interrupt_lost_node_at_the_failover(operator, tmp_path)
    operator.change(tmp_path, "guest.failover", "pve02", "--guests", "920", "--confirm", DATA_LOSS)

    paused = operator.fab("run.resume", "--yes", seconds=CHANGE_SECONDS, **state)
    assert DATA_LOSS in next_arguments(paused.out), paused.err
    resumed = operator.fab(*next_arguments(paused.out), seconds=CHANGE_SECONDS, **state)

    assert resumed.exit == 20, resumed.err + resumed.out
    assert "running" in shell(lab, "pve03", "qm status 921")


def test_the_last_lines_close_lost_node_and_leave_the_node_running_after_its_network_has_returned(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    state = {"PVEFLEET_STATE": str(tmp_path)}
    lab.cut("pve02")
    wait_for_script(lab, "pve01", "! corosync-quorumtool -l | grep pve02")
    paused = operator.fab("runbook.run", "lost-node", "--set", "node=pve02", "--yes", seconds=CHANGE_SECONDS, **state)
    assert "Power off pve02: waiting for --confirm" in paused.out, paused.err + paused.out
    lab.heal("pve02")
    wait_for_script(lab, "pve01", "corosync-quorumtool -l | grep pve02")

    refused = operator.fab(*next_arguments(paused.out), seconds=CHANGE_SECONDS, **state)
    assert next_arguments(refused.out)[0] == "run.clean", refused.err + refused.out
    closed = operator.fab(*next_arguments(refused.out), seconds=CHANGE_SECONDS, **state)

    assert (closed.exit, [run["state"] for run in operator.runs(**state)]) == (0, ["cleaned"])
    assert wait_until_healthy(operator, lab)
