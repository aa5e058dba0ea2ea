"""Guests put under HA, and rules for them, by their commands on a lab whose HA manager follows them."""

from __future__ import annotations

import re
import time
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.scenarios.lab_ha import lab_cluster
from tests.system.conftest import Operator, Ran

__all__ = ["lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

SETTLE_SECONDS = 60.0


class Shop:
    """An operator's commands about guest 105, and what the cluster says of it."""

    def __init__(self, operator: Operator, lab: Lab, state: Path) -> None:
        self._operator, self._lab, self._state = operator, lab, state

    def fab(self, *argv: str, exit_: int = 0) -> Ran:
        ran = self._operator.fab(*argv, PVEFLEET_STATE=str(self._state))
        assert ran.exit == exit_, (argv, ran.out, ran.err)
        return ran

    def file(self, name: str) -> str:
        return self._lab.exec("pve01", ["cat", f"/etc/pve/ha/{name}.cfg"])[1].decode()

    def owner(self, vmid: int) -> str:
        return self._lab.exec("pve01", ["sh", "-c", f"ls /etc/pve/nodes/*/*/{vmid}.conf"])[1].decode().split("/")[4]

    def moves_to(self, node: str) -> None:
        end = time.monotonic() + SETTLE_SECONDS
        while self._lab.exec(node, ["test", "-e", "/etc/pve/local/lxc/105.conf"])[0] != 0:
            assert time.monotonic() < end, self.file("rules")
            time.sleep(0.5)


@pytest.fixture
def shop(operator: Operator, lab: Lab, tmp_path: Path) -> Shop:
    return Shop(operator, lab, tmp_path / "state")


@pytest.mark.story(
    "ha.add-rule",
    "ha.set-rule",
    "ha.remove-rule",
)
def test_a_guest_follows_its_rule_as_foretold(shop: Shop) -> None:
    shop.fab("ha.add", "105", "--yes")

    foretold = shop.fab("ha.what-if", "--add-rule", "shop", "--guests", "105", "--prefer", "pve02", "--json").document
    shop.fab("ha.add-rule", "shop", "--guests", "105", "--prefer", "pve02", "--yes")
    shop.moves_to("pve02")
    for row in foretold["guests"]:
        assert shop.owner(row["vmid"]) == row["target"]
    assert [row["vmid"] for row in foretold["guests"] if row["fate"] == "moves"] == [105]

    shop.fab("ha.set-rule", "shop", "--off", "--yes")
    assert "\tdisable" in shop.file("rules")
    shop.fab("ha.remove-rule", "shop", "--yes")
    assert "shop" not in shop.file("rules")


def test_a_rule_is_planned_or_refused_and_goes_with_its_last_guest(shop: Shop) -> None:
    shop.fab("ha.add", "105", "--yes")
    shop.fab("ha.set", "105", "--comment", "the shop", "--yes")
    planned = shop.fab("ha.add-rule", "shop", "--guests", "105", "--prefer", "pve02", "--plan")
    assert re.search(r"^105 .* pve02 ", planned.out, re.M), planned.out
    shop.fab("ha.add-rule", "shop", "--guests", "105", "--prefer", "pve02", "--yes")
    shop.moves_to("pve02")

    refused = shop.fab("ha.add-rule", "pair", "--guests", "103,105", "--together", "--yes", exit_=3)
    assert "HAV-E-0036" in refused.err
    assert "pair" not in shop.file("rules")

    shop.fab("ha.set-rule", "shop", "--off", "--yes")
    shop.fab("ha.set-rule", "shop", "--on", "--yes")
    assert "\tdisable" not in shop.file("rules")

    shop.fab("ha.disable", "105", "--yes")
    assert "ignored" in shop.file("resources")
    shop.fab("ha.enable", "105", "--yes")
    shop.fab("ha.remove", "105", "--yes")
    assert "105" not in shop.file("resources") + shop.file("rules")
