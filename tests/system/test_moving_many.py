"""Many guests that move at once: to a node that is named, and off a node that leaves the cluster. They all run on."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.support.scenarios.lab_ha import Ha, ha, is_well, lab_cluster
from tests.support.scenarios.lab_maintenance import NODE, SETTLES, running
from tests.support.waiting import wait_until
from tests.system.conftest import Operator

__all__ = ["ha", "lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(500)]


def test_all_that_run_on_a_node_move_by_one_command_and_back(
    operator: Operator, lab: Lab, ha: Ha, tmp_path: Path
) -> None:
    """HA is told to move its own. A rule keeps 100 apart from 102."""
    before = running(lab)
    leaving = [str(vmid) for vmid, node in before.items() if node == NODE]
    away = next(name for name in lab.names if name not in (NODE, before[100], before[102]))

    operator.change(tmp_path / "one", "guest.migrate", ",".join(leaving), away)
    assert {running(lab)[int(vmid)] for vmid in leaving} == {away}

    operator.change(tmp_path / "two", "guest.migrate", ",".join(leaving), NODE)
    ha.until(is_well)
    assert wait_until(lambda: running(lab) == before, SETTLES), (running(lab), before)


def test_a_node_with_guests_leaves_the_cluster_and_nobody_goes_with_it(tmp_path: Path) -> None:
    lab = Lab.up(tmp_path / "lab", block=free_block(101), tied=True)
    try:
        lab.settle()
        operator, before = Operator(lab.hosts_toml), running(lab)
        assert NODE in before.values()

        # Its target would be gone.
        operator.change(tmp_path / "none", "replication.delete", "101-0", "--confirm", "delete the copy of 101-0")
        operator.change(tmp_path / "one", "cluster.remove", NODE, "--drain", "--confirm", f"remove {NODE}")

        others = [name for name in lab.names if name != NODE]
        assert lab.bmc(NODE) == "off"
        assert running(lab, others).keys() == before.keys()
        said = ["cat", "/etc/pve/ha/manager_status"]
        assert wait_until(lambda: b'"maintenance"' not in lab.exec(others[0], said)[1], SETTLES), "HA waits for it"
    finally:
        lab.down()
