"""Tests of ``run.resume`` for an emergency shutdown whose caller and whose jobs on the nodes were killed."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.fab_process import FabProcess
from tests.support.labs import mark_lab_for_replacement, run_on_all_nodes
from tests.support.scenarios.lab_maintenance import running_lab_guests
from tests.support.waiting import wait_until
from tests.system.conftest import CHANGE_SECONDS, Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

SHUTDOWN = "cluster.shutdown --emergency --deadline 45"
_DURATIONS = "/etc/pvelab/durations.json"
_SLOW_SHUTDOWNS = f"""echo '{{"qmshutdown": 600, "vzshutdown": 600}}' >{_DURATIONS}"""
_KILL_JOB = f"""\
kill -9 "$(cat /run/pvefleet-emergency/alive)" || exit
pkill -9 -f '[ mz]shutdown[ :]'
rm {_DURATIONS}
"""
_FORGET_HAND_OVER = "sed -i /hand-over/d /var/lib/pvefleet/runs/*/journal"
"""This leaves the journal of jobs that died in their first second, a moment that a test cannot hit reliably."""


def guests_with_a_shutdown_task(lab: Lab) -> set[int]:
    tasks = b"".join(lab.exec(name, ["cat", "/var/log/pve/tasks/active"])[1] for name in lab.names)
    return set(map(int, re.findall(rb"shutdown:(\d+):\S+ 0$", tasks, re.MULTILINE)))


def interrupt_shutdown(operator: Operator, lab: Lab, state: Path) -> None:
    """Start a shutdown, and kill its caller and all jobs while the guests are still running."""
    mark_lab_for_replacement()
    running = running_lab_guests(lab)
    run_on_all_nodes(lab, "sh", "-c", _SLOW_SHUTDOWNS)
    caller = FabProcess(operator.hosts, state, *SHUTDOWN.split(), "--confirm", "lab")
    caller.until("hand-over", "done")
    caller.kill()
    # A command that forks its worker during the pkill would leave that worker to stop the guest.
    assert wait_until(lambda: guests_with_a_shutdown_task(lab) == running.keys(), 20)
    assert [code for code, _, _ in run_on_all_nodes(lab, "sh", "-c", _KILL_JOB)] == [0, 0, 0]


def start_cluster_once_it_is_off(operator: Operator, lab: Lab, state: Path) -> None:
    assert wait_until(lambda: {row["state"] for row in lab.status()["nodes"]} == {"off"}, 30)
    for name in lab.names:
        lab.start(name)
    lab.settle()
    operator.change(state, "cluster.start")


def test_a_resume_that_hands_the_shutdown_over_needs_the_confirmation_again(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    interrupt_shutdown(operator, lab, tmp_path / "caller")
    run_on_all_nodes(lab, "sh", "-c", _FORGET_HAND_OVER)
    assert lab.exec("pve02", ["qm", "start", "101"])[0] == 0
    before = running_lab_guests(lab)

    refused = operator.fab("run.resume", "--yes")

    assert (refused.exit, running_lab_guests(lab)) == (3, before), refused.out + refused.err
    assert "--confirm lab" in refused.err

    operator.change(tmp_path / "resumer", "run.resume", "--confirm", "lab")
    start_cluster_once_it_is_off(operator, lab, tmp_path / "starter")

    assert running_lab_guests(lab) == before
    assert [run["state"] for run in operator.runs()] == ["done", "done"]


def test_a_resume_after_the_hand_over_stops_no_guest_and_its_advice_completes_the_shutdown(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    before = running_lab_guests(lab)
    interrupt_shutdown(operator, lab, tmp_path / "caller")
    # Only the record of the first shutdown shows that this guest was running.
    assert lab.exec("pve01", ["qm", "stop", "100"])[0] == 0

    resumed = operator.fab("run.resume", "--yes", seconds=CHANGE_SECONDS)

    assert resumed.exit == 21, resumed.out + resumed.err
    assert running_lab_guests(lab).keys() == before.keys() - {100}
    assert f"fab {SHUTDOWN}" in resumed.out

    operator.change(tmp_path / "caller", *SHUTDOWN.split(), "--confirm", "lab")
    start_cluster_once_it_is_off(operator, lab, tmp_path / "starter")
    late_retry = operator.fab("run.resume", operator.runs()[-1]["id"], "--yes")

    assert (late_retry.exit, running_lab_guests(lab)) == (0, before), late_retry.out + late_retry.err
    assert [run["state"] for run in operator.runs()] == ["done", "done", "partly"]
