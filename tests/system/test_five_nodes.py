"""Tests for cluster-wide procedures on five nodes: uninterrupted, killed and resumed, and with a node that dies."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from lab.spec import SHORT_TOKEN_MS
from tests.support.corosync_lab import original_conf
from tests.support.fab_process import (
    FabProcess,
    corosync_restarted_once_per_node,
    corosync_restarts_since,
    count_corosync_starts,
    resume,
)
from tests.support.killed_changes import CHANGES, LabKillPoint, kill_and_take_over, uninterrupted_result
from tests.support.labs import shared_lab
from tests.support.quorum_monitor import monitor_quorum
from tests.system.conftest import Operator, reset_lab, wait_until_healthy

pytestmark = [pytest.mark.lab, pytest.mark.timeout(500)]

FIRST_BLOCK = 183


@pytest.fixture
def lab_cluster(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """A cluster of five nodes without guests or HA resources."""

    def start() -> Lab:
        directory = tmp_path_factory.mktemp("five")
        lab = Lab.up(
            directory, nodes=5, block=free_block(FIRST_BLOCK), ha=False, guests=0, token=SHORT_TOKEN_MS, tied=True
        )
        original_conf(lab)
        return lab

    return shared_lab("five", start)


def test_rolling_restart_of_five_nodes_restarts_each_once_and_keeps_quorum(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    before = count_corosync_starts(lab)

    with monitor_quorum(lab) as lost:
        code, lines, err = FabProcess(operator.hosts, tmp_path, "cluster.restart-corosync", "--yes").end()

    assert code == 0, err
    assert [step["phase"] for step in lines[-1]["steps"]] == ["done"] * 5
    assert corosync_restarted_once_per_node(lab, before)
    assert lost == []


@pytest.mark.parametrize(("step", "phase"), [("restart/pve01", "done"), ("restart/pve04", "intent")])
def test_killed_rolling_restart_of_five_nodes_resumes_on_another_workstation(
    operator: Operator, lab: Lab, tmp_path: Path, step: str, phase: str
) -> None:
    before = count_corosync_starts(lab)

    with monitor_quorum(lab) as lost:
        killed = FabProcess(operator.hosts, tmp_path / "one", "cluster.restart-corosync", "--yes")
        event = killed.until(step, phase)
        killed.kill()
        code, _, err = resume(operator.hosts, tmp_path / "two", event["run"])

    assert code == 0, err
    assert corosync_restarted_once_per_node(lab, before)
    assert lost == []


def test_rolling_restart_of_five_nodes_stops_when_the_restarting_node_dies(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    before = count_corosync_starts(lab, "pve03", "pve04", "pve05")
    running = FabProcess(operator.hosts, tmp_path / "one", "cluster.restart-corosync", "--yes")
    running.until_waiting("restart/pve02")
    lab.kill("pve02")

    with monitor_quorum(lab) as lost:
        code, lines, _ = running.end()

    assert code == 21
    assert corosync_restarts_since(lab, before) == dict.fromkeys(before, 0), "no other node was touched"
    assert lost == []
    lab.restore()
    assert wait_until_healthy(operator, lab, but_for_run=lines[-1]["id"])
    code, _, err = resume(operator.hosts, tmp_path / "two", lines[-1]["id"])
    assert code == 0, err


@pytest.mark.parametrize(
    "point",
    [
        LabKillPoint("set-totem", 2, "intent"),
        LabKillPoint("set-totem", 1, "done"),
        LabKillPoint("add-link", 2, "waiting"),
        LabKillPoint("change-link", 3, "intent"),
        LabKillPoint("remove-link", 2, "waiting"),
        LabKillPoint("remove-link", 3, "intent"),
        LabKillPoint("test-link", 0, "waiting"),
        LabKillPoint("refresh-node", 1, "intent"),
    ],
    ids=str,
)
def test_killed_change_on_five_nodes_resumes_to_the_same_result_as_an_uninterrupted_run(
    operator: Operator, lab: Lab, tmp_path: Path, point: LabKillPoint
) -> None:
    expected = uninterrupted_result(lab, tmp_path / "calm", point.name, reset_lab)
    assert wait_until_healthy(operator, lab)
    CHANGES[point.name].before(lab)

    try:
        assert kill_and_take_over(lab, tmp_path, point, "run.resume") == expected
    finally:
        reset_lab(lab)
