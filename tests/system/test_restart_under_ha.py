"""Tests for corosync restarts while HA watchdogs are armed: the gate that prevents fencing, and --disarm-ha.

In the worst case, corosync fails to start again for a reason that no pre-check can detect.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.fab_process import (
    FabProcess,
    corosync_restarted_once_per_node,
    corosync_restarts_since,
    count_corosync_starts,
    resume,
)
from tests.support.quorum_monitor import monitor_quorum
from tests.support.scenarios.lab_ha import LabHa, ha, is_ha_healthy, lab_cluster
from tests.system.conftest import Operator

__all__ = ["ha", "lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

WATCHDOG_SECONDS = 30.0
"""The lab's watchdog resets a node 20 s after its last renewal."""
DROP_IN = "/etc/systemd/system/corosync.service.d"


@pytest.fixture
def ha_node(ha: LabHa) -> str:
    """A node that runs an HA resource and is not the CRM master."""
    document = ha.until(is_ha_healthy).document
    manager = document["manager"]["node"]
    return next(row["node"] for row in document["services"] if row["node"] != manager)


@pytest.fixture
def unstartable_corosync(lab: Lab, ha_node: str) -> Iterator[None]:
    """Leave corosync running on that HA node, but make its next start fail."""
    sh(
        lab,
        ha_node,
        f"mkdir -p {DROP_IN} && printf '[Service]\nExecStartPre=/bin/false\n' >{DROP_IN}/broken.conf",
    )
    sh(lab, ha_node, "systemctl daemon-reload")
    yield
    repair_corosync(lab, ha_node)


def sh(lab: Lab, node: str, text: str) -> None:
    lab.exec(node, ["sh", "-c", text], timeout=30)


def repair_corosync(lab: Lab, node: str) -> None:
    sh(
        lab,
        node,
        f"rm -rf {DROP_IN}; systemctl daemon-reload; systemctl reset-failed corosync; systemctl start corosync",
    )


def wait_for_watchdog_reset(ha: LabHa, node: str, before: int) -> bool:
    end = time.monotonic() + WATCHDOG_SECONDS
    while ha.boots()[node] == before:
        if time.monotonic() > end:
            return False
        time.sleep(0.5)
    return True


def test_corosync_restart_under_ha_is_refused_and_accepting_the_risk_can_fence_the_node(
    operator: Operator, lab: Lab, ha: LabHa, ha_node: str, unstartable_corosync: None, tmp_path: Path
) -> None:
    before = ha.boots()[ha_node]
    state = {"PVEFLEET_STATE": str(tmp_path)}

    refused = operator.fab("-H", ha_node, "cluster.restart-corosync", "--yes", "--json", **state)

    assert refused.exit == 3, refused.err
    assert f"RST-W-0001:{ha_node}" in refused.err

    # With the finding accepted, the restart fails and the watchdog resets the node.
    accept = f"--accept=RST-W-0001:{ha_node}=a test"
    running = FabProcess(operator.hosts, tmp_path, "-H", ha_node, "cluster.restart-corosync", "--yes", accept)
    died = wait_for_watchdog_reset(ha, ha_node, before)
    code, _, err = running.end()
    assert died, err
    assert code == 21


def test_failed_corosync_restart_with_disarm_ha_fences_no_node_and_resume_rearms_ha(
    operator: Operator, lab: Lab, ha: LabHa, ha_node: str, unstartable_corosync: None, tmp_path: Path
) -> None:
    boots = ha.boots()

    running = FabProcess(
        operator.hosts, tmp_path / "one", "-H", ha_node, "cluster.restart-corosync", "--yes", "--disarm-ha"
    )
    code, lines, err = running.end()

    assert code == 21, err
    assert not wait_for_watchdog_reset(ha, ha_node, boots[ha_node])
    repair_corosync(lab, ha_node)
    code, report, err = resume(operator.hosts, tmp_path / "two", lines[-1]["id"])
    assert code == 0, err
    assert [(step["id"], step["phase"]) for step in report["steps"]] == [
        ("ha/disarm", "done"),
        (f"restart/{ha_node}", "done"),
        ("ha/arm", "done"),
    ]
    ha.until(is_ha_healthy)
    assert ha.boots() == boots


def test_rolling_restart_with_disarm_ha_keeps_quorum_and_fences_no_node(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    boots, before = ha.boots(), count_corosync_starts(lab)

    with monitor_quorum(lab) as lost:
        code, _, err = FabProcess(operator.hosts, tmp_path, "cluster.restart-corosync", "--yes", "--disarm-ha").end()

    assert code == 0, err
    assert corosync_restarted_once_per_node(lab, before)
    assert lost == []
    assert ha.boots() == boots
    ha.until(is_ha_healthy)


@pytest.mark.parametrize("step", ["ha/disarm", "ha/arm"])
def test_corosync_restart_killed_while_disarming_or_arming_ha_rearms_it_on_resume(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path, step: str
) -> None:
    boots, before = ha.boots(), count_corosync_starts(lab)
    argv = ("-H", "pve02", "cluster.restart-corosync", "--yes", "--disarm-ha")
    killed = FabProcess(operator.hosts, tmp_path / "one", *argv)
    run = killed.until(step, "intent")["run"]
    killed.kill()

    code, _, err = resume(operator.hosts, tmp_path / "two", run)

    assert code == 0, err
    assert corosync_restarts_since(lab, before)["pve02"] == 1
    assert ha.boots() == boots
    ha.until(is_ha_healthy)
