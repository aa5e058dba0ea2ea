"""Tests for adding, changing, ignoring and removing HA resources, verified by the state that the lab's CRM reports."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


@pytest.mark.story("ha.add", "ha.set", "ha.disable", "ha.enable", "ha.remove")
def test_guest_keeps_running_through_ha_add_set_disable_enable_and_remove(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    def fab(*argv: str) -> str:
        result = operator.fab(*argv, PVEFLEET_STATE=str(tmp_path / "state"))
        assert result.exit == 0, (argv, result.out, result.err)
        return result.out

    def under_ha() -> dict[str, str]:
        return {row["sid"]: row["state"] for row in operator.fab("ha.status", "--json").document["services"]}

    def container_status() -> str:
        return lab.exec("pve03", ["pct", "status", "105"])[1].decode().strip()

    assert (container_status(), "ct:105" in under_ha()) == ("status: running", False)

    fab("ha.add", "105", "--max-restart", "2", "--yes")
    assert under_ha()["ct:105"] == "started"
    fab("ha.set", "105", "--failback", "no", "--yes")
    fab("ha.disable", "105", "--yes")
    assert under_ha()["ct:105"] == "ignored"
    fab("ha.enable", "105", "--yes")
    assert under_ha()["ct:105"] == "started"
    configured = lab.exec("pve01", ["ha-manager", "config"])[1].decode()
    assert "ct:105\n\tfailback 0\n\tmax_restart 2\n" in configured
    fab("ha.remove", "105", "--yes")

    assert (container_status(), "ct:105" in under_ha()) == ("status: running", False)


@pytest.mark.story("ha.disarm", "ha.arm")
@pytest.mark.usefixtures("lab")
def test_ha_disarm_releases_all_watchdogs_and_ha_arm_arms_them_again(operator: Operator, tmp_path: Path) -> None:
    def armed_nodes() -> set[str]:
        return {row["name"] for row in operator.fab("ha.status", "--json").document["nodes"] if row["watchdog_armed"]}

    def fab(task: str, *arguments: str) -> None:
        result = operator.fab(task, *arguments, "--yes", PVEFLEET_STATE=str(tmp_path / "state"))
        assert result.exit == 0, (task, result.out, result.err)

    fab("ha.add", "105")
    before = armed_nodes()
    assert before

    fab("ha.disarm")
    assert armed_nodes() == set()
    fab("ha.arm")
    assert armed_nodes() >= before
    fab("ha.remove", "105")
