"""Tests that HA and non-HA guests keep running while a node is drained, updated, rebooted or shut down."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.fab_process import FabProcess
from tests.support.quorum_monitor import monitor_quorum
from tests.support.scenarios.lab_ha import LabHa, ha, is_ha_healthy, lab_cluster
from tests.support.scenarios.lab_maintenance import NODE, SETTLE_TIMEOUT_SECONDS, running_lab_guests
from tests.support.waiting import wait_until
from tests.system.conftest import Operator

__all__ = ["ha", "lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(500)]


@pytest.mark.story("node.drain", "node.undrain")
def test_drain_moves_guests_to_the_predicted_nodes_and_undrain_moves_them_back(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    before = running_lab_guests(lab)
    assert list(before.values()).count(NODE) > 1
    predicted = operator.fab("ha.what-if", "--drain", NODE, "--json").document["guests"]

    operator.change(tmp_path / "one", "node.drain", NODE)

    drained = running_lab_guests(lab)
    assert drained.keys() == before.keys()
    assert NODE not in drained.values()
    assert {row["vmid"]: row["target"] for row in predicted if row["under_ha"]} == {
        vmid: drained[vmid] for vmid in (100, 102, 103)
    }
    assert b"subvol-102-disk-0" in lab.exec(drained[102], ["zfs", "list"])[1]
    assert ha.until(lambda result: result.exit in (0, 4)).node(NODE)["maintenance"] == "drained"

    # Undrain from another workstation. The nodes store the original placement of the guests.
    operator.change(tmp_path / "two", "node.undrain", NODE)

    ha.until(is_ha_healthy)
    assert wait_until(lambda: running_lab_guests(lab) == before, SETTLE_TIMEOUT_SECONDS), (
        running_lab_guests(lab),
        before,
    )


@pytest.mark.story("node.update")
def test_node_update_installs_packages_without_moving_guests_or_rebooting(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    before, boots = running_lab_guests(lab), ha.boots()
    offer = 'mkdir -p /var/lib/pvelab/apt && echo "Inst demo (1.0 Debian:13/stable [all])" >/var/lib/pvelab/apt/mirror'
    assert lab.exec(NODE, ["sh", "-c", offer])[0] == 0

    code, lines, err = FabProcess(operator.hosts, tmp_path, "node.update", NODE, "--yes").end()

    assert code == 0, (lines[-1:], err)
    assert lines[-1]["packages"][0]["changes"] == [{"name": "demo", "old": None, "new": "1.0"}]
    assert (running_lab_guests(lab), ha.boots()) == (before, boots)


@pytest.mark.story("node.reboot")
def test_node_reboot_keeps_quorum_and_returns_the_guests_to_the_node(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    before, boots = running_lab_guests(lab), ha.boots()

    with monitor_quorum(lab) as lost:
        operator.change(tmp_path, "node.reboot", NODE)

    assert lost == []
    assert ha.boots() == boots | {NODE: boots[NODE] + 1}
    ha.until(is_ha_healthy)
    assert wait_until(lambda: running_lab_guests(lab) == before, SETTLE_TIMEOUT_SECONDS), (
        running_lab_guests(lab),
        before,
    )


@pytest.mark.story("node.shutdown", "ha.maintenance")
def test_node_shutdown_moves_guests_away_and_ending_maintenance_returns_them(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    before = running_lab_guests(lab)

    operator.change(tmp_path, "node.shutdown", NODE)

    others = [name for name in lab.names if name != NODE]
    assert running_lab_guests(lab, others).keys() == before.keys()
    assert wait_until(lambda: {row["name"]: row["state"] for row in lab.status()["nodes"]}[NODE] == "off", 30)

    lab.start(NODE)
    lab.settle()
    operator.change(tmp_path, "ha.maintenance", NODE, "off")
    ha.until(is_ha_healthy)
    assert wait_until(lambda: running_lab_guests(lab) == before, SETTLE_TIMEOUT_SECONDS), (
        running_lab_guests(lab),
        before,
    )


@pytest.mark.story("ha.migrate", "ha.relocate")
def test_ha_migrate_and_relocate_move_a_container_to_another_node_and_back(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    """VM 100 has snapshots on local disks, which prevent a live migration."""
    refused = operator.fab("ha.migrate", "100", "pve02", "--plan", "--json")
    assert refused.document["refusals"] == ["DRN-W-0009:vm:100"]

    operator.change(tmp_path, "ha.migrate", "102", "pve02")
    assert running_lab_guests(lab)[102] == "pve02"

    operator.change(tmp_path, "ha.relocate", "102", NODE)
    assert running_lab_guests(lab)[102] == NODE


def test_ha_migrate_of_a_vm_with_local_snapshots_fails_until_they_are_deleted(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    argv = ("ha.migrate", "100", "pve02")
    code, lines, _ = FabProcess(operator.hosts, tmp_path, *argv, "--accept", "DRN-W-0009=to see", "--yes").end()
    assert (code, running_lab_guests(lab)[100]) == (21, "pve01"), lines[-1:]
    assert "VM 100 is running on pve01, expected running on pve02" in lines[-1]["steps"][0]["why"]

    assert lab.exec("pve01", ["sh", "-c", "qm delsnapshot 100 pre-upgrade && qm delsnapshot 100 base"])[0] == 0
    operator.change(tmp_path, *argv)
    assert running_lab_guests(lab)[100] == "pve02"
