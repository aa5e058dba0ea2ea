"""Tests for the HA tasks on Proxmox VE releases before 9.2 and on mixed-version clusters. No node may be fenced."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.corosync_lab import sh
from tests.support.scenarios.lab_ha import RESOURCES, LabHa, ha, is_ha_healthy, read_lab_file
from tests.support.scenarios.lab_ha_recover import Fab, fab
from tests.support.scenarios.lab_ha_releases import lab_cluster, release
from tests.support.scenarios.lab_maintenance import NODE, SETTLE_TIMEOUT_SECONDS, running_lab_guests
from tests.support.waiting import wait_until
from tests.system import test_ha_recover as recovering
from tests.system import test_maintenance as maintenance
from tests.system import test_site_power as site
from tests.system import test_update as updates
from tests.system.conftest import Operator

__all__ = ["fab", "ha", "lab_cluster", "release"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(500)]


@pytest.fixture
def unfenced(ha: LabHa) -> Iterator[None]:
    boots = ha.boots()
    yield
    assert ha.boots() == boots


@pytest.mark.usefixtures("unfenced")
def test_ha_disable_and_enable_preserve_resource_settings_on_older_releases(lab: Lab, fab: Fab) -> None:
    before, places = read_lab_file(lab, RESOURCES), running_lab_guests(lab)

    fab("ha.disable", "103", "--yes")
    assert "ignored" in read_lab_file(lab, RESOURCES)
    fab("ha.enable", "103", "--yes")

    assert (read_lab_file(lab, RESOURCES), running_lab_guests(lab)) == (before, places)


@pytest.mark.usefixtures("unfenced")
def test_ha_recover_restarts_a_resource_in_error_state_on_older_releases(
    operator: Operator, lab: Lab, fab: Fab
) -> None:
    recovering.test_ha_recover_restarts_a_resource_in_error_state_once_its_lock_is_removed(operator, lab, fab)


@pytest.mark.usefixtures("unfenced")
def test_ha_placement_uses_groups_on_8_and_rules_on_9_and_is_refused_on_mixed_clusters(
    lab: Lab, fab: Fab, release: str, tmp_path: Path
) -> None:
    files = "cat /etc/pve/ha/groups.cfg /etc/pve/ha/rules.cfg /etc/pve/ha/resources.cfg"
    before, answers = sh(lab, NODE, files), tmp_path / "answers.toml"
    if release == "mixed":
        for task in ("ha.add-rule", "ha.add-group"):
            refused = fab(task, "mail", "--guests", "102", "--prefer", "pve02", "--yes", code=3)
            assert "Proxmox VE 8" in " ".join((refused.out + refused.err).split())
        assert sh(lab, NODE, files) == before
        return
    noun = "group" if release == "8" else "rule"
    answers.write_text('guests = "105"\nprefer = ["pve01"]\n')

    fab("ha.wizard", "--answers", str(answers), "--yes")
    assert wait_until(lambda: running_lab_guests(lab).get(105) == "pve01", SETTLE_TIMEOUT_SECONDS), running_lab_guests(
        lab
    )
    fab(f"ha.set-{noun}", "prefer-105", "--prefer", NODE, "--yes")
    assert wait_until(lambda: running_lab_guests(lab).get(105) == NODE, SETTLE_TIMEOUT_SECONDS), running_lab_guests(lab)
    fab(f"ha.remove-{noun}", "prefer-105", "--yes")
    fab("ha.remove", "105", "--yes")

    assert sh(lab, NODE, files) == before


@pytest.mark.usefixtures("unfenced")
def test_ha_migrate_and_relocate_move_a_container_to_another_node_and_back(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    maintenance.test_ha_migrate_and_relocate_move_a_container_to_another_node_and_back(operator, lab, ha, tmp_path)


@pytest.mark.usefixtures("unfenced")
def test_drain_moves_guests_to_the_predicted_nodes_and_undrain_moves_them_back(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    maintenance.test_drain_moves_guests_to_the_predicted_nodes_and_undrain_moves_them_back(operator, lab, ha, tmp_path)


def test_node_shutdown_moves_guests_away_and_they_return_later_on_older_releases(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    maintenance.test_node_shutdown_moves_guests_away_and_ending_maintenance_returns_them(operator, lab, ha, tmp_path)


def test_cluster_shutdown_and_start_restore_all_guests_on_older_releases(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    site.test_cluster_shutdown_fences_no_node_and_cluster_start_restores_all_guests(operator, lab, ha, tmp_path)


def test_reboot_with_update_installs_the_packages_and_returns_the_guests(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    updates.test_reboot_with_update_installs_the_packages_and_returns_the_guests(operator, lab, ha, tmp_path)


def test_ha_guests_with_disks_on_only_one_node_are_reported_on_older_releases(operator: Operator, ha: LabHa) -> None:
    assert ("HAV-W-0034", "lab") in ha.until(is_ha_healthy).findings
    assert ("HAV-W-0034", "lab") in operator.fab("cluster.check", "--json").findings
