"""Tests for two nodes without a QDevice, where every corosync restart causes a temporary loss of quorum."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.support.changing import Changing, once_each, resume, starts
from tests.support.labs import shared
from tests.system.conftest import Operator, well

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

FIRST_BLOCK = 201
ACCEPT = "--accept=RST-W-0002=a test"


@pytest.fixture
def lab_cluster(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """A cluster of two nodes without HA resources."""

    def start() -> Lab:
        return Lab.up(tmp_path_factory.mktemp("two"), nodes=2, block=free_block(FIRST_BLOCK), ha=False, tied=True)

    return shared("two", start)


def test_rolling_restart_of_two_nodes_requires_accepting_the_loss_of_quorum(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    before = starts(lab)

    refused = operator.fab("cluster.restart-corosync", "--yes", PVEFLEET_STATE=str(tmp_path))
    assert refused.exit == 3
    assert "RST-W-0002" in refused.err
    assert starts(lab) == before

    code, _, err = Changing(operator.hosts, tmp_path, "cluster.restart-corosync", "--yes", ACCEPT).end()
    assert code == 0, err
    assert once_each(lab, before)
    assert well(operator, lab)


def test_rolling_restart_of_two_nodes_resumes_after_a_kill_during_the_loss_of_quorum(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    before = starts(lab)
    killed = Changing(operator.hosts, tmp_path / "one", "cluster.restart-corosync", "--yes", ACCEPT)
    run = killed.until("restart/pve01", "intent")["run"]
    killed.kill()

    code, _, err = resume(operator.hosts, tmp_path / "two", run)

    assert code == 0, err
    assert once_each(lab, before)
    assert well(operator, lab)
