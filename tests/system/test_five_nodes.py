"""Tests for cluster-wide procedures on five nodes: uninterrupted, killed and resumed, and with a node that dies."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.support.bystander import bystander
from tests.support.changing import Changing, once_each, restarted, resume, starts
from tests.support.corosync_lab import made_with
from tests.support.killed_changes import CHANGES, Point, taken_up, undisturbed
from tests.support.labs import shared
from tests.system.conftest import Operator, tidy, well

pytestmark = [pytest.mark.lab, pytest.mark.timeout(500)]

FIRST_BLOCK = 183


@pytest.fixture
def lab_cluster(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """A cluster of five nodes without guests or HA resources."""

    def start() -> Lab:
        directory = tmp_path_factory.mktemp("five")
        lab = Lab.up(directory, nodes=5, block=free_block(FIRST_BLOCK), ha=False, guests=0, tied=True)
        made_with(lab)
        return lab

    return shared("five", start)


def test_rolling_restart_of_five_nodes_restarts_each_once_and_keeps_quorum(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    before = starts(lab)

    with bystander(lab) as lost:
        code, lines, err = Changing(operator.hosts, tmp_path, "cluster.restart-corosync", "--yes").end()

    assert code == 0, err
    assert [step["phase"] for step in lines[-1]["steps"]] == ["done"] * 5
    assert once_each(lab, before)
    assert lost == []


@pytest.mark.parametrize(("step", "phase"), [("restart/pve01", "done"), ("restart/pve04", "intent")])
def test_killed_rolling_restart_of_five_nodes_resumes_on_another_workstation(
    operator: Operator, lab: Lab, tmp_path: Path, step: str, phase: str
) -> None:
    before = starts(lab)

    with bystander(lab) as lost:
        killed = Changing(operator.hosts, tmp_path / "one", "cluster.restart-corosync", "--yes")
        event = killed.until(step, phase)
        killed.kill()
        code, _, err = resume(operator.hosts, tmp_path / "two", event["run"])

    assert code == 0, err
    assert once_each(lab, before)
    assert lost == []


def test_rolling_restart_of_five_nodes_stops_when_the_restarting_node_dies(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    before = starts(lab, "pve03", "pve04", "pve05")
    running = Changing(operator.hosts, tmp_path / "one", "cluster.restart-corosync", "--yes")
    running.until_waiting("restart/pve02")
    lab.kill("pve02")

    with bystander(lab) as lost:
        code, lines, _ = running.end()

    assert code == 21
    assert restarted(lab, before) == dict.fromkeys(before, 0), "no other node was touched"
    assert lost == []
    lab.restore()
    assert well(operator, lab, but_for_run=lines[-1]["id"])
    code, _, err = resume(operator.hosts, tmp_path / "two", lines[-1]["id"])
    assert code == 0, err


@pytest.mark.parametrize(
    "point",
    [
        Point("set-totem", 2, "intent"),
        Point("set-totem", 1, "done"),
        Point("add-link", 2, "waiting"),
        Point("change-link", 3, "intent"),
        Point("remove-link", 2, "waiting"),
        Point("remove-link", 3, "intent"),
        Point("test-link", 0, "waiting"),
        Point("refresh-node", 1, "intent"),
    ],
    ids=str,
)
def test_killed_change_on_five_nodes_resumes_to_the_same_result_as_an_uninterrupted_run(
    operator: Operator, lab: Lab, tmp_path: Path, point: Point
) -> None:
    expected = undisturbed(lab, tmp_path / "calm", point.name, tidy)
    assert well(operator, lab)
    CHANGES[point.name].before(lab)

    try:
        assert taken_up(lab, tmp_path, point, "run.resume") == expected
    finally:
        tidy(lab)
