"""Reboots and shutdowns of a node with real Ceph daemons."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from lab import ceph_faults
from lab.client import Lab
from tests.support.ceph_lab import TIMEOUT, lab_with_ceph, noout
from tests.support.scenarios.lab_ha import LabHa, ha, is_ha_healthy
from tests.support.scenarios.lab_maintenance import NODE
from tests.system.conftest import Operator

__all__ = ["ha"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(TIMEOUT)]


@pytest.fixture
def lab_cluster(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    return lab_with_ceph(tmp_path_factory, osds=2, guests=6)


def change(operator: Operator, state: Path, task: str) -> list[str]:
    """Run *task* on the node, and return its completed steps. Ceph makes each poll take several seconds."""
    result = operator.fab(task, NODE, "--yes", "--json", seconds=600, PVEFLEET_STATE=str(state))
    assert result.exit == 0, (result.out[-3000:], result.err)
    return [event["step"] for event in map(json.loads, result.out.splitlines()) if event.get("phase") == "done"]


def test_a_node_reboots_under_noout_and_ceph_recovers(operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path) -> None:
    boots = ha.boots()

    done = change(operator, tmp_path, "node.reboot")

    assert done.index("ceph/noout") < done.index(f"reboot/{NODE}") < done.index("ceph/noout-off")
    assert ha.boots() == boots | {NODE: boots[NODE] + 1}
    status = ceph_faults.query(lab, "status")
    assert (sorted(status["quorum_names"]), status["osdmap"]["num_up_osds"]) == (list(lab.names), 6)
    assert all(state["state_name"].startswith("active+clean") for state in status["pgmap"]["pgs_by_state"])
    assert noout(lab) == (False, "")
    ha.until(is_ha_healthy)
    ceph_faults.settle(lab)


def test_noout_stays_set_until_the_node_is_undrained(operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path) -> None:
    change(operator, tmp_path, "node.shutdown")

    assert noout(lab) == (True, f"node.shutdown {NODE}")

    lab.start(NODE)
    lab.settle()
    change(operator, tmp_path / "back", "node.undrain")
    ha.until(is_ha_healthy)
    assert noout(lab) == (False, "")
    ceph_faults.settle(lab)
