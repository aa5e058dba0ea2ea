"""Every command around HA where Proxmox VE is older than 9.2, or in the middle of its upgrade. No node is fenced."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.corosync_lab import sh
from tests.support.scenarios.lab_ha import RESOURCES, Ha, ha, is_well, read
from tests.support.scenarios.lab_ha_recover import Fab, fab
from tests.support.scenarios.lab_ha_releases import lab_cluster, release
from tests.support.scenarios.lab_maintenance import NODE, SETTLES, running
from tests.support.waiting import wait_until
from tests.system import test_ha_recover as recovering
from tests.system import test_maintenance as maintenance
from tests.system import test_site_power as site
from tests.system import test_update as updates
from tests.system.conftest import Operator

__all__ = ["fab", "ha", "lab_cluster", "release"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(500)]


@pytest.fixture
def unfenced(ha: Ha) -> Iterator[None]:
    boots = ha.boots()
    yield
    assert ha.boots() == boots


@pytest.mark.usefixtures("unfenced")
def test_a_guest_is_left_alone_and_given_back_with_all_that_was_set(lab: Lab, fab: Fab) -> None:
    before, places = read(lab, RESOURCES), running(lab)

    fab("ha.disable", "103", "--yes")
    assert "ignored" in read(lab, RESOURCES)
    fab("ha.enable", "103", "--yes")

    assert (read(lab, RESOURCES), running(lab)) == (before, places)


@pytest.mark.usefixtures("unfenced")
def test_a_guest_is_added_given_up_recovered_and_removed(operator: Operator, lab: Lab, fab: Fab) -> None:
    recovering.test_a_guest_that_could_not_start_is_mended_and_started_anew(operator, lab, fab)


@pytest.mark.usefixtures("unfenced")
def test_where_guests_run_is_written_as_the_release_has_it(lab: Lab, fab: Fab, release: str, tmp_path: Path) -> None:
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
    assert wait_until(lambda: running(lab).get(105) == "pve01", SETTLES), running(lab)
    fab(f"ha.set-{noun}", "prefer-105", "--prefer", NODE, "--yes")
    assert wait_until(lambda: running(lab).get(105) == NODE, SETTLES), running(lab)
    fab(f"ha.remove-{noun}", "prefer-105", "--yes")
    fab("ha.remove", "105", "--yes")

    assert sh(lab, NODE, files) == before


@pytest.mark.usefixtures("unfenced")
def test_ha_moves_a_guest_there_and_back(operator: Operator, lab: Lab, ha: Ha, tmp_path: Path) -> None:
    maintenance.test_ha_moves_a_guest_there_and_back(operator, lab, ha, tmp_path)


@pytest.mark.usefixtures("unfenced")
def test_everybody_leaves_as_foretold_and_comes_back(operator: Operator, lab: Lab, ha: Ha, tmp_path: Path) -> None:
    maintenance.test_everybody_leaves_as_foretold_and_comes_back(operator, lab, ha, tmp_path)


def test_a_node_is_switched_off_and_has_its_guests_back(operator: Operator, lab: Lab, ha: Ha, tmp_path: Path) -> None:
    maintenance.test_a_node_is_switched_off_and_has_its_guests_back_later(operator, lab, ha, tmp_path)


def test_a_site_goes_off_with_ha_disarmed_and_comes_back(operator: Operator, lab: Lab, ha: Ha, tmp_path: Path) -> None:
    site.test_a_site_goes_off_and_comes_back(operator, lab, ha, tmp_path)


def test_a_node_is_upgraded_and_rebooted(operator: Operator, lab: Lab, ha: Ha, tmp_path: Path) -> None:
    updates.test_a_node_is_upgraded_and_rebooted(operator, lab, ha, tmp_path)


def test_guests_whose_disks_are_on_one_node_alone_are_named(operator: Operator, ha: Ha) -> None:
    assert ("HAV-W-0034", "lab") in ha.until(is_well).findings
    assert ("HAV-W-0034", "lab") in operator.fab("cluster.check", "--json").findings
