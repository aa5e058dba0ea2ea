"""Drains on the lab with three HA guests that a rule keeps apart on three nodes."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.corosync_lab import sh
from tests.support.labs import mark_lab_for_replacement
from tests.support.scenarios.lab_ha import RULES, LabHa, ha, is_ha_healthy, lab_cluster, read_lab_file
from tests.support.scenarios.lab_maintenance import SETTLE_TIMEOUT_SECONDS, running_lab_guests
from tests.support.waiting import wait_until
from tests.system.conftest import Operator

__all__ = ["ha", "lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(500)]

HOME = {131: "pve01", 132: "pve02", 133: "pve03"}
NODE = "pve02"


def places(lab: Lab) -> dict[int, str]:
    return {vmid: node for vmid, node in running_lab_guests(lab).items() if vmid in HOME}


def test_drain_with_suspend_rules_suspends_an_anti_affinity_rule_until_the_undrain(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    mark_lab_for_replacement()
    for vmid, node in HOME.items():
        code, output = sh(lab, node, f"qm create {vmid} --name vm{vmid} && ha-manager add vm:{vmid} --state started")
        assert code == 0, output
    assert wait_until(lambda: places(lab) == HOME, SETTLE_TIMEOUT_SECONDS)
    ha.until(is_ha_healthy)
    operator.change(tmp_path / "rule", "ha.add-rule", "spread", "--guests=131-133", "--apart", "--comment=Łódź: 100%41")
    rules = read_lab_file(lab, RULES)
    assert "\tcomment %C5%81%C3%B3d%C5%BA%3A 100%2541\n" in rules

    refused = operator.fab("node.drain", NODE, "--plan")
    assert refused.exit == 3, refused.out
    assert f"fab node.drain {NODE} --suspend-rules --plan" in refused.out

    operator.change(tmp_path / "drain", "node.drain", NODE, "--suspend-rules")
    assert places(lab)[132] != NODE
    assert "DRN-W-0010" in operator.fab("ha.status").out

    operator.change(tmp_path / "undrain", "node.undrain", NODE)
    assert (places(lab), read_lab_file(lab, RULES)) == (HOME, rules)
