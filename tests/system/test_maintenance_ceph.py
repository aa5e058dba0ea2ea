"""Reboots and shutdowns of a node with real Ceph daemons."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab import ceph_faults
from lab.client import Lab
from tests.support.ceph_lab import TIMEOUT, lab_with_ceph, noout
from tests.support.changing import Changing
from tests.support.scenarios.lab_ha import Ha, ha, is_well
from tests.support.scenarios.lab_maintenance import NODE
from tests.system.conftest import Operator

__all__ = ["ha"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(TIMEOUT)]


@pytest.fixture
def lab_cluster(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    return lab_with_ceph(tmp_path_factory, osds=2, guests=6)


def test_a_node_reboots_under_noout_and_ceph_recovers(operator: Operator, lab: Lab, ha: Ha, tmp_path: Path) -> None:
    boots = ha.boots()

    code, lines, err = Changing(operator.hosts, tmp_path, "node.reboot", NODE, "--yes").end()

    assert code == 0, (lines[-1:], err)
    done = [line["step"] for line in lines if line.get("phase") == "done"]
    assert done.index("ceph/noout") < done.index(f"reboot/{NODE}") < done.index("ceph/noout-off")
    assert ha.boots() == boots | {NODE: boots[NODE] + 1}
    status = ceph_faults.query(lab, "status")
    assert (sorted(status["quorum_names"]), status["osdmap"]["num_up_osds"]) == (list(lab.names), 6)
    assert all(state["state_name"].startswith("active+clean") for state in status["pgmap"]["pgs_by_state"])
    assert noout(lab) == (False, "")
    ha.until(is_well)
    ceph_faults.settle(lab)


def test_noout_stays_set_until_the_node_is_undrained(operator: Operator, lab: Lab, ha: Ha, tmp_path: Path) -> None:
    operator.change(tmp_path, "node.shutdown", NODE)

    assert noout(lab) == (True, f"node.shutdown {NODE}")

    lab.start(NODE)
    lab.settle()
    operator.change(tmp_path / "back", "node.undrain", NODE)
    ha.until(is_well)
    assert noout(lab) == (False, "")
    ceph_faults.settle(lab)
