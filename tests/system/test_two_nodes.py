"""Tests for two nodes without a QDevice, where every corosync restart causes a temporary loss of quorum."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.support.fab_process import FabProcess, corosync_restarted_once_per_node, count_corosync_starts, resume
from tests.support.labs import shared_lab
from tests.system.conftest import Operator, wait_until_healthy

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

FIRST_BLOCK = 201
ACCEPT = "--accept=RST-W-0002=a test"


@pytest.fixture
def lab_cluster(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """A cluster of two nodes without HA resources."""

    def start() -> Lab:
        return Lab.up(tmp_path_factory.mktemp("two"), nodes=2, block=free_block(FIRST_BLOCK), ha=False, tied=True)

    return shared_lab("two", start)


def test_rolling_restart_of_two_nodes_requires_accepting_the_loss_of_quorum(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    before = count_corosync_starts(lab)

    refused = operator.fab("cluster.restart-corosync", "--yes", PVEFLEET_STATE=str(tmp_path))
    assert refused.exit == 3
    assert "RST-W-0002" in refused.err
    assert count_corosync_starts(lab) == before

    code, _, err = FabProcess(operator.hosts, tmp_path, "cluster.restart-corosync", "--yes", ACCEPT).end()
    assert code == 0, err
    assert corosync_restarted_once_per_node(lab, before)
    assert wait_until_healthy(operator, lab)


def test_rolling_restart_of_two_nodes_resumes_after_a_kill_during_the_loss_of_quorum(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    before = count_corosync_starts(lab)
    killed = FabProcess(operator.hosts, tmp_path / "one", "cluster.restart-corosync", "--yes", ACCEPT)
    run = killed.until("restart/pve01", "intent")["run"]
    killed.kill()

    code, _, err = resume(operator.hosts, tmp_path / "two", run)

    assert code == 0, err
    assert corosync_restarted_once_per_node(lab, before)
    assert wait_until_healthy(operator, lab)
