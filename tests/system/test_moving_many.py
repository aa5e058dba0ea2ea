"""Tests that guests keep running when many migrate at once, to a named node or off a node that is being removed."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.support.scenarios.lab_ha import LabHa, ha, is_ha_healthy, lab_cluster
from tests.support.scenarios.lab_maintenance import NODE, SETTLE_TIMEOUT_SECONDS, running_lab_guests
from tests.support.waiting import wait_until
from tests.system.conftest import Operator

__all__ = ["ha", "lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(500)]


def test_guest_migrate_moves_all_running_guests_of_a_node_away_and_back(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    """HA resources are migrated through the CRM. An HA rule keeps guests 100 and 102 on different nodes."""
    before = running_lab_guests(lab)
    leaving = [str(vmid) for vmid, node in before.items() if node == NODE]
    target = next(name for name in lab.names if name not in (NODE, before[100], before[102]))

    operator.change(tmp_path / "one", "guest.migrate", ",".join(leaving), target)
    assert {running_lab_guests(lab)[int(vmid)] for vmid in leaving} == {target}

    operator.change(tmp_path / "two", "guest.migrate", ",".join(leaving), NODE)
    ha.until(is_ha_healthy)
    assert wait_until(lambda: running_lab_guests(lab) == before, SETTLE_TIMEOUT_SECONDS), (
        running_lab_guests(lab),
        before,
    )


def test_cluster_remove_with_drain_keeps_all_guests_running_on_the_other_nodes(tmp_path: Path) -> None:
    lab = Lab.up(tmp_path / "lab", block=free_block(101), tied=True)
    try:
        lab.settle()
        operator, before = Operator(lab.hosts_toml), running_lab_guests(lab)
        assert NODE in before.values()

        # The job replicates to the node that is about to be removed.
        operator.change(tmp_path / "none", "replication.delete", "101-0", "--confirm", "delete the replica of 101-0")
        operator.change(tmp_path / "one", "cluster.remove", NODE, "--drain", "--confirm", f"remove {NODE}")

        others = [name for name in lab.names if name != NODE]
        assert lab.bmc(NODE) == "off"
        assert running_lab_guests(lab, others).keys() == before.keys()
        read_manager_status = ["cat", "/etc/pve/ha/manager_status"]
        assert wait_until(
            lambda: b'"maintenance"' not in lab.exec(others[0], read_manager_status)[1], SETTLE_TIMEOUT_SECONDS
        ), "HA waits for it"
    finally:
        lab.down()
