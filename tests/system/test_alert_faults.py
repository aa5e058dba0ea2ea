"""Tests that the agents of an HA cluster report a dead node once and send no alert for a planned reboot."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.alert_receiver import Receiver
from tests.support.scenarios.lab_alerts import (
    ALERT_TIMEOUT_SECONDS,
    await_messages,
    check_now,
    check_order,
    messages,
    receiver,
)
from tests.support.scenarios.lab_ha import lab_cluster
from tests.support.waiting import poll_until, wait_until
from tests.system.conftest import ROOT, Operator

__all__ = ["lab_cluster", "receiver"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

BOOT_TIMEOUT = 75
FAB_WITH_SHORT_BOOT_TIMEOUT = f"""
from fabric.main import program
from pvefleet.features.maintenance import reboot_nodes
reboot_nodes._BOOT_TIMEOUT = {BOOT_TIMEOUT}
program.run()
"""


def test_death_of_the_node_that_runs_the_checks_sends_one_alert_and_one_resolution(
    receiver: Receiver, lab: Lab
) -> None:
    # The nodes update their positions one after another, so a single reading can lack the first position.
    order = poll_until(lambda: check_order(lab), lambda turns: "0" in turns.values(), ALERT_TIMEOUT_SECONDS)
    victim = next(name for name, turn in order.items() if turn == "0")
    survivor = next(name for name in lab.names if name != victim)
    down, back = ("firing", "NOD-E-0001", victim), ("resolved", "NOD-E-0001", victim)

    killed = time.time()
    lab.kill(victim)

    assert await_messages(receiver, 1, killed) == [down]
    assert check_now(lab, survivor) == f"NOD-E-0001 {victim}"
    assert receiver.heartbeats()[-1]["at"] > killed

    started = time.time()
    lab.start(victim)

    assert await_messages(receiver, 2, started) == [down, back]


def test_rolling_reboot_sends_heartbeats_but_no_alerts(receiver: Receiver, operator: Operator, lab: Lab) -> None:
    started_at = time.time()

    result = operator.fab("node.reboot", *lab.names, "--stop-rest", "--yes", seconds=450)

    assert result.exit == 0, result.out + result.err
    checks = sum(heartbeat["at"] > started_at for heartbeat in receiver.heartbeats())
    print(f"{checks} checks in {time.time() - started_at:.0f} s")
    assert checks >= len(lab.names)
    assert (check_now(lab, "pve01"), messages(receiver)) == ("", [])


def test_a_node_that_does_not_return_from_a_reboot_is_reported_after_the_timeout(
    receiver: Receiver, operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    def boots() -> int:
        return int(next(node["boots"] for node in lab.status()["nodes"] if node["name"] == "pve02"))

    before = boots()
    argv = [sys.executable, "-c", FAB_WITH_SHORT_BOOT_TIMEOUT, "node.reboot", "pve02", "--yes"]
    environment = os.environ | {"PVEFLEET_HOSTS": str(operator.hosts), "PVEFLEET_STATE": str(tmp_path)}
    with subprocess.Popen(argv, cwd=ROOT, env=environment, stdin=subprocess.DEVNULL) as rebooting:
        try:
            assert wait_until(lambda: boots() > before, ALERT_TIMEOUT_SECONDS)
            lab.kill("pve02")
            assert rebooting.wait(BOOT_TIMEOUT + ALERT_TIMEOUT_SECONDS) == 21
        finally:
            rebooting.kill()
    timed_out = time.time()

    assert messages(receiver) == []
    down, stopped = await_messages(receiver, 2, timed_out)
    assert (down, stopped[:2]) == (("firing", "NOD-E-0001", "pve02"), ("firing", "RUN-W-0001"))
