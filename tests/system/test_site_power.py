"""Tests that after cluster.shutdown and cluster.start, every guest runs on its original node and HA is armed."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.fab_process import FabProcess
from tests.support.labs import mark_lab_for_replacement
from tests.support.scenarios.lab_ha import LabHa, ha, is_ha_healthy, lab_cluster
from tests.support.scenarios.lab_maintenance import SETTLE_TIMEOUT_SECONDS, running_lab_guests
from tests.support.waiting import wait_until
from tests.system.conftest import Operator

__all__ = ["ha", "lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]


def are_all_nodes_off(lab: Lab) -> bool:
    return {row["state"] for row in lab.status()["nodes"]} == {"off"}


@pytest.mark.story("cluster.shutdown")
def test_cluster_shutdown_fences_no_node_and_cluster_start_restores_all_guests(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    before, boots = running_lab_guests(lab), ha.boots()

    operator.change(tmp_path / "one", "cluster.shutdown", "--confirm", "lab")

    assert wait_until(lambda: are_all_nodes_off(lab), 30)
    assert ha.boots() == boots, "no watchdog has reset a node on the way"

    for name in lab.names:
        lab.start(name)
    lab.settle()
    # Start from another workstation. The nodes store which guests were running.
    operator.change(tmp_path / "two", "cluster.start")

    ha.until(is_ha_healthy)
    assert wait_until(lambda: running_lab_guests(lab) == before, SETTLE_TIMEOUT_SECONDS), (
        running_lab_guests(lab),
        before,
    )


@pytest.mark.story
def test_the_nodes_finish_an_emergency_shutdown_without_the_caller(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    before, boots = running_lab_guests(lab), ha.boots()

    options = ("--emergency", "--deadline", "120", "--confirm", "lab")
    caller = FabProcess(operator.hosts, tmp_path / "one", "cluster.shutdown", *options)
    assert next(caller.events())["event"] == "begun"
    caller.kill()

    assert wait_until(lambda: are_all_nodes_off(lab), 120)
    assert ha.boots() == boots, "no watchdog has reset a node on the way"
    for name in lab.names:
        lab.start(name)
    lab.settle()
    operator.change(tmp_path / "two", "cluster.start")

    ha.until(is_ha_healthy)
    assert wait_until(lambda: running_lab_guests(lab) == before, SETTLE_TIMEOUT_SECONDS), (
        running_lab_guests(lab),
        before,
    )


def test_cluster_start_waits_for_powered_off_nodes_and_resumes_after_a_kill(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    """The task starts while all nodes are off and is killed when it starts guests. Another workstation resumes it."""
    before = running_lab_guests(lab)
    operator.change(tmp_path / "one", "cluster.shutdown", "--confirm", "lab")
    assert wait_until(lambda: are_all_nodes_off(lab), 30)

    start = FabProcess(operator.hosts, tmp_path / "two", "cluster.start", "--yes")
    for name in lab.names:
        lab.start(name)
    start.until("up/", "intent")
    start.kill()

    operator.change(tmp_path / "three", "run.resume")

    ha.until(is_ha_healthy)
    assert wait_until(lambda: running_lab_guests(lab) == before, SETTLE_TIMEOUT_SECONDS), (
        running_lab_guests(lab),
        before,
    )


@pytest.mark.parametrize("lab_cluster", ["8"], indirect=True)
def test_before_9_2_a_dead_and_a_drained_node_do_not_block_the_shutdown(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    mark_lab_for_replacement()
    before, boots = running_lab_guests(lab), ha.boots()
    assert "pve02" not in before.values()
    lab.kill("pve02")
    lab.exec("pve01", ["ha-manager", "crm-command", "node-maintenance", "enable", "pve03"])
    assert wait_until(lambda: 102 in running_lab_guests(lab, ["pve01"]), 2 * SETTLE_TIMEOUT_SECONDS)
    shutdown = ("cluster.shutdown", "--accept", "SIT-W-0001:pve02=dead")
    assert wait_until(lambda: operator.fab(*shutdown, "--plan").exit == 0, SETTLE_TIMEOUT_SECONDS)

    operator.change(tmp_path / "one", *shutdown, "--confirm", "lab")

    assert wait_until(lambda: are_all_nodes_off(lab), 30)
    assert ha.boots() == boots, "no watchdog has reset a node on the way"
    for name in lab.names:
        lab.start(name)
    lab.wait_quorate()

    operator.change(tmp_path / "two", "cluster.start")

    assert running_lab_guests(lab).keys() == before.keys()
    assert ("HAV-W-0008", "lab") not in operator.status().findings
