"""Tests for the HA rule tasks on a lab whose CRM enforces the rules."""

from __future__ import annotations

import re
import time
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.fab_process import FabProcess
from tests.support.scenarios.lab_ha import lab_cluster
from tests.system.conftest import CommandResult, Operator

__all__ = ["lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

SETTLE_SECONDS = 60.0


class HaCluster:
    """Runs HA tasks for CT 105, and reads the resulting cluster state."""

    def __init__(self, operator: Operator, lab: Lab, state: Path) -> None:
        self._operator, self._lab, self._state = operator, lab, state

    def fab(self, *argv: str, exit_: int = 0) -> CommandResult:
        result = self._operator.fab(*argv, PVEFLEET_STATE=str(self._state))
        assert result.exit == exit_, (argv, result.out, result.err)
        return result

    def file(self, name: str) -> str:
        return self._lab.exec("pve01", ["cat", f"/etc/pve/ha/{name}.cfg"])[1].decode()

    def owner(self, vmid: int) -> str:
        return self._lab.exec("pve01", ["sh", "-c", f"ls /etc/pve/nodes/*/*/{vmid}.conf"])[1].decode().split("/")[4]

    def wait_until_on_node(self, node: str) -> None:
        end = time.monotonic() + SETTLE_SECONDS
        while self._lab.exec(node, ["test", "-e", "/etc/pve/local/lxc/105.conf"])[0] != 0:
            assert time.monotonic() < end, self.file("rules")
            time.sleep(0.5)


@pytest.fixture
def cluster(operator: Operator, lab: Lab, tmp_path: Path) -> HaCluster:
    return HaCluster(operator, lab, tmp_path / "state")


@pytest.mark.story(
    "ha.add-rule",
    "ha.set-rule",
    "ha.remove-rule",
)
def test_ha_rule_moves_a_guest_to_the_node_that_what_if_predicted(cluster: HaCluster) -> None:
    cluster.fab("ha.add", "105", "--yes")

    predicted = cluster.fab(
        "ha.what-if", "--add-rule", "shop", "--guests", "105", "--prefer", "pve02", "--json"
    ).document
    cluster.fab("ha.add-rule", "shop", "--guests", "105", "--prefer", "pve02", "--yes")
    cluster.wait_until_on_node("pve02")
    for row in predicted["guests"]:
        assert cluster.owner(row["vmid"]) == row["target"]
    assert [row["vmid"] for row in predicted["guests"] if row["fate"] == "moves"] == [105]

    cluster.fab("ha.set-rule", "shop", "--off", "--yes")
    assert "\tdisable" in cluster.file("rules")
    cluster.fab("ha.remove-rule", "shop", "--yes")
    assert "shop" not in cluster.file("rules")


def test_conflicting_ha_rule_is_refused_and_a_rule_is_deleted_with_its_last_guest(cluster: HaCluster) -> None:
    cluster.fab("ha.add", "105", "--yes")
    cluster.fab("ha.set", "105", "--comment", "the shop", "--yes")
    planned = cluster.fab("ha.add-rule", "shop", "--guests", "105", "--prefer", "pve02", "--plan")
    assert re.search(r"^105 .* pve02 ", planned.out, re.M), planned.out
    cluster.fab("ha.add-rule", "shop", "--guests", "105", "--prefer", "pve02", "--yes")
    cluster.wait_until_on_node("pve02")

    refused = cluster.fab("ha.add-rule", "pair", "--guests", "103,105", "--together", "--yes", exit_=3)
    assert "HAV-E-0036" in refused.err
    assert "pair" not in cluster.file("rules")

    cluster.fab("ha.set-rule", "shop", "--off", "--yes")
    cluster.fab("ha.set-rule", "shop", "--on", "--yes")
    assert "\tdisable" not in cluster.file("rules")

    cluster.fab("ha.disable", "105", "--yes")
    assert "ignored" in cluster.file("resources")
    cluster.fab("ha.enable", "105", "--yes")
    cluster.fab("ha.remove", "105", "--yes")
    assert "105" not in cluster.file("resources") + cluster.file("rules")


def test_undo_from_another_workstation_restores_comments_that_no_journal_contains(
    cluster: HaCluster, operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    word = "hunter2"
    cluster.fab("ha.add", "105", f"""--comment={word} "séparé" isn't 100%41""", "--yes")
    cluster.fab("ha.add-rule", "shop", "--guests=105", "--prefer=pve01", f'--comment={word} "Łódź": 100%41', "--yes")
    read = ["cat", "/etc/pve/ha/resources.cfg", "/etc/pve/ha/rules.cfg"]
    before = lab.exec("pve01", read)[1]
    assert b"s\xe9par\xe9" in before

    removal = FabProcess(operator.hosts, tmp_path / "killed", "ha.remove", "105", "--yes")
    removal.until_waiting("ha.remove")
    removal.kill()
    assert word.encode() not in lab.exec("pve01", read)[1]
    undone = cluster.fab("run.undo", "--yes")

    assert lab.exec("pve01", read)[1] == before
    assert word not in undone.out + undone.err
    run = cluster.fab("run.show", "--json").document["id"]
    assert lab.exec("pve01", ["grep", "-r", word, f"/var/lib/pvefleet/runs/{run}"])[0] == 1
    cluster.fab("ha.remove", "105", "--yes")
