"""Guests put under HA, changed, left alone and taken out on a lab: its HA manager is what says that it is done."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


@pytest.mark.story("ha.add", "ha.set", "ha.disable", "ha.enable", "ha.remove")
def test_a_guest_comes_under_ha_is_left_alone_and_goes_and_runs_all_the_while(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    def fab(*argv: str) -> str:
        ran = operator.fab(*argv, PVEFLEET_STATE=str(tmp_path / "state"))
        assert ran.exit == 0, (argv, ran.out, ran.err)
        return ran.out

    def under_ha() -> dict[str, str]:
        return {row["sid"]: row["state"] for row in operator.fab("ha.status", "--json").document["services"]}

    def runs() -> str:
        return lab.exec("pve03", ["pct", "status", "105"])[1].decode().strip()

    assert (runs(), "ct:105" in under_ha()) == ("status: running", False)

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

    assert (runs(), "ct:105" in under_ha()) == ("status: running", False)


@pytest.mark.story("ha.disarm", "ha.arm")
@pytest.mark.usefixtures("lab")
def test_disarmed_no_node_holds_its_watchdog_until_it_is_armed(operator: Operator, tmp_path: Path) -> None:
    def held() -> set[str]:
        return {row["name"] for row in operator.fab("ha.status", "--json").document["nodes"] if row["watchdog_armed"]}

    def fab(task: str, *words: str) -> None:
        ran = operator.fab(task, *words, "--yes", PVEFLEET_STATE=str(tmp_path / "state"))
        assert ran.exit == 0, (task, ran.out, ran.err)

    fab("ha.add", "105")
    before = held()
    assert before

    fab("ha.disarm")
    assert held() == set()
    fab("ha.arm")
    assert held() >= before
    fab("ha.remove", "105")
