"""Tests for powering on a lab node through its BMC, and for the checks that keep it off."""

from __future__ import annotations

import pytest

from lab.client import Lab
from tests.system.conftest import Operator

pytestmark = pytest.mark.lab


def test_power_on_through_the_bmc_returns_the_node_to_its_cluster(operator: Operator, lab: Lab) -> None:
    lab.kill("pve02")
    result = operator.fab("node.power", "pve02", "on", "--confirm", "pve02", "--json")
    assert (result.exit, result.document["outcome"], lab.bmc("pve02")) == (0, "on", "on")
    assert operator.until().exit == 0
    _, journal, _ = lab.exec("pve01", ["journalctl", "-t", "pvefleet", "--no-pager", "-q"])
    assert b"powering on pve02 through its BMC" in journal


def test_power_on_after_forced_quorum_is_refused_until_the_risk_is_accepted(operator: Operator, lab: Lab) -> None:
    for name in ("pve02", "pve03"):
        lab.kill(name)
    assert operator.until(("QUO-E-0001", "lab"), others=True).exit == 5
    assert operator.fab("cluster.expected", "1", "--confirm", "expected 1").exit == 0

    refused = operator.fab("node.power", "pve02", "on", "--confirm", "pve02")
    assert refused.exit == 3, refused.err
    assert lab.bmc("pve02") == "off"

    lab.cut("pve02")
    accepted = operator.fab(
        *("node.power", "pve02", "on", "--confirm", "pve02"),
        *("--accept", "QUO-W-0003:pve02=its cluster network is unplugged"),
    )
    assert accepted.exit == 0, accepted.err
    assert lab.bmc("pve02") == "on"


def test_power_cycle_requires_the_same_confirmation_as_power_off(operator: Operator, lab: Lab) -> None:
    assert operator.fab("node.power", "pve02", "cycle", "--confirm", "pve02").exit == 3
    assert lab.status()["nodes"][1]["state"] != "off"
    result = operator.fab("node.power", "pve02", "cycle", "--confirm", "kill pve02", "--json")
    assert (result.exit, result.document["outcome"]) == (0, "on")
    assert operator.until().exit == 0
