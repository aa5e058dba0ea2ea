"""Tests for ha.disarm and ha.arm where the CRM has no disarm command: Proxmox VE 8, 9.0, and a mix of 8 and 9.2.

HA counts as disarmed if no node is fenced when quorum is lost for longer than the watchdog timeout.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.fab_process import FabProcess
from tests.support.labs import run_on_all_nodes
from tests.support.scenarios.lab_ha import LabHa, ha, is_ha_healthy
from tests.support.scenarios.lab_ha_releases import lab_cluster, release
from tests.system.conftest import Operator

__all__ = ["ha", "lab_cluster", "release"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

OUTAGE = 30.0
"""The outage in seconds. The lab's watchdog resets a node 20 s after its last renewal."""
UNITS = ("pve-ha-lrm", "pve-ha-crm")

Fab = Callable[..., int]


@pytest.fixture
def fab(operator: Operator, tmp_path: Path) -> Fab:
    """Run a change and return its exit code."""

    def run(*argv: str) -> int:
        result = operator.fab(*argv, "--yes", PVEFLEET_STATE=str(tmp_path / "state"))
        print(result.out, result.err)
        return result.exit

    return run


def units(lab: Lab) -> set[str]:
    return {
        state for _, out, _ in run_on_all_nodes(lab, "systemctl", "is-active", *UNITS) for state in out.decode().split()
    }


def nodes_with_armed_watchdog(operator: Operator) -> set[str]:
    return {row["name"] for row in operator.fab("ha.status", "--json").document["nodes"] if row["watchdog_armed"]}


def test_disarmed_ha_before_9_2_fences_no_node_during_a_loss_of_quorum(
    operator: Operator, lab: Lab, ha: LabHa, fab: Fab
) -> None:
    boots = ha.boots()

    assert fab("ha.disarm") == 0
    assert (units(lab), nodes_with_armed_watchdog(operator)) == ({"inactive"}, set())
    for name in lab.names:
        lab.cut(name)
    time.sleep(OUTAGE)
    lab.restore()
    assert ha.boots() == boots

    assert fab("ha.arm") == 0
    ha.until(is_ha_healthy)
    assert (units(lab), ha.boots()) == ({"active"}, boots)


def test_disarmed_ha_before_9_2_stays_disarmed_on_a_node_that_reboots(
    operator: Operator, lab: Lab, ha: LabHa, fab: Fab
) -> None:
    assert fab("ha.disarm", "--ignore") == 0
    lab.kill("pve03")
    lab.start("pve03")
    lab.restore()

    assert (units(lab), nodes_with_armed_watchdog(operator)) == ({"inactive"}, set())

    assert fab("ha.arm") == 0
    ha.until(is_ha_healthy)


def test_ha_arm_before_9_2_is_refused_while_a_node_is_disconnected(lab: Lab, ha: LabHa, fab: Fab) -> None:
    assert fab("ha.disarm") == 0
    lab.cut("pve03")
    time.sleep(10)

    assert fab("ha.arm") == 3
    assert units(lab) == {"inactive"}

    lab.restore()
    assert fab("ha.arm") == 0
    ha.until(is_ha_healthy)


def test_undo_from_another_workstation_rearms_ha_after_a_killed_disarm(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    boots = ha.boots()
    killed = FabProcess(operator.hosts, tmp_path / "one", "ha.disarm", "--yes")
    run = killed.until("ha/disarm", "intent")["run"]
    killed.kill()

    undone = operator.fab("run.undo", run, "--yes", PVEFLEET_STATE=str(tmp_path / "two"))

    assert undone.exit == 0, undone.err
    ha.until(is_ha_healthy)
    assert (units(lab), ha.boots()) == ({"active"}, boots)
