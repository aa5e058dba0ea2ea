"""Tests for ha.recover on resources in the error or recovery state, and for ha.wizard."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.scenarios.lab_ha_recover import Fab, fab
from tests.support.waiting import poll_until
from tests.system.conftest import Operator

__all__ = ["fab"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

LOCK = 'text=$(cat /etc/pve/lxc/105.conf) && printf "%s\\nlock: backup\\n" "$text" >/etc/pve/lxc/105.conf'
"""Adds the lock that a killed backup leaves. Appending works because the guest has no snapshot sections."""
SETTLE_SECONDS = 240.0
"""The timeout for an HA state change. A dead node is fenced after two to three minutes."""


def wait_for(operator: Operator, state: str) -> None:
    """Wait until the CRM reports CT 105 in *state*."""

    def current_state() -> str | None:
        services = operator.fab("ha.status", "--json").document["services"]
        return next((row["state"] for row in services if row["sid"] == "ct:105"), None)

    assert poll_until(current_state, lambda current: current == state, SETTLE_SECONDS) == state


@pytest.mark.story("ha.recover")
def test_ha_recover_restarts_a_resource_in_error_state_once_its_lock_is_removed(
    operator: Operator, lab: Lab, fab: Fab
) -> None:
    fab("ha.add", "105", "--max-restart", "0", "--max-relocate", "0", "--yes")
    fab("ha.set", "105", "--state", "stopped", "--yes")
    assert lab.exec("pve03", ["sh", "-c", LOCK])[0] == 0
    assert lab.exec("pve01", ["ha-manager", "set", "ct:105", "--state", "started"])[0] == 0
    wait_for(operator, "error")
    found = operator.fab("ha.status", "--json").document["findings"]
    assert [finding["commands"][-1] for finding in found if finding["code"] == "HAV-E-0003"] == ["fab ha.recover 105"]

    shown = fab("ha.recover", "105", "--plan", "--json").document
    assert [option["name"] for option in shown["ways"]] == ["restart", "stop", "remove"]
    assert "the guest is locked (backup)" in shown["reasons"][0]
    fab("ha.recover", "105", "--way", "restart", "--yes", code=3)

    assert lab.exec("pve03", ["pct", "unlock", "105"])[0] == 0
    fab("ha.recover", "105", "--way", "restart", "--yes")

    assert lab.exec("pve03", ["pct", "status", "105"])[1] == b"status: running\n"
    fab("ha.remove", "105", "--yes")


def test_ha_recover_widens_a_strict_rule_to_start_a_dead_nodes_guest_from_its_replica(
    operator: Operator, lab: Lab, fab: Fab
) -> None:
    """The replica of CT 105 is on pve01."""
    fab("ha.add", "105", "--yes")
    fab("ha.add-rule", "home", "--guests", "105", "--prefer", "pve03", "--strict", "--yes")
    lab.kill("pve03")
    wait_for(operator, "recovery")

    fab("ha.recover", "105", "--way", "widen", "--yes")

    assert lab.exec("pve01", ["pct", "status", "105"])[1] == b"status: running\n"
    lab.restore()
    fab("ha.remove-rule", "home", "--yes")
    fab("ha.remove", "105", "--yes")


def test_ha_wizard_runs_the_commands_of_its_plan_and_is_idempotent(fab: Fab, tmp_path: Path) -> None:
    answers = tmp_path / "answers.toml"
    answers.write_text('guests = "105"\nprefer = ["pve03"]\n')

    planned = fab("ha.wizard", "--answers", str(answers), "--plan", "--json").document
    commands = [entry["stage"]["command"] for entry in planned["stages"]]
    assert commands == ["fab ha.add 105", "fab ha.add-rule prefer-105 --guests 105 --prefer pve03"]
    assert [loss["node"] for loss in planned["losses"]] == ["pve01", "pve02", "pve03"]

    fab("ha.wizard", "--answers", str(answers), "--yes")
    assert "There are no commands to run" in fab("ha.wizard", "--answers", str(answers)).out

    fab("ha.remove", "105", "--yes")
