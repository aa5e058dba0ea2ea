"""A node switched on by its BMC on real machines: back in its cluster, or kept off."""

from __future__ import annotations

import pytest

from lab.client import Lab
from tests.system.conftest import Operator

pytestmark = pytest.mark.lab


def test_a_node_comes_back_into_its_cluster(operator: Operator, lab: Lab) -> None:
    lab.kill("pve02")
    ran = operator.fab("node.power", "pve02", "on", "--confirm", "pve02", "--json")
    assert (ran.exit, ran.document["outcome"], lab.bmc("pve02")) == (0, "on", "on")
    assert operator.until().exit == 0
    _, journal, _ = lab.exec("pve01", ["journalctl", "-t", "pvefleet", "--no-pager", "-q"])
    assert b"powering on pve02 through its BMC" in journal


def test_after_forced_quorum_it_stays_off_until_its_network_is_stated_unplugged(operator: Operator, lab: Lab) -> None:
    for name in ("pve02", "pve03"):
        lab.kill(name)
    assert operator.until(("QUO-E-0001", "lab"), others=True).exit == 5
    assert operator.fab("cluster.expected", "1", "--confirm", "expected 1").exit == 0

    refused = operator.fab("node.power", "pve02", "on", "--confirm", "pve02")
    assert refused.exit == 3, refused.err
    assert lab.bmc("pve02") == "off"

    lab.cut("pve02")
    taken = operator.fab(
        *("node.power", "pve02", "on", "--confirm", "pve02"),
        *("--accept", "QUO-W-0003:pve02=its cluster network is unplugged"),
    )
    assert taken.exit == 0, taken.err
    assert lab.bmc("pve02") == "on"


def test_a_cycle_asks_for_what_off_asks_for(operator: Operator, lab: Lab) -> None:
    assert operator.fab("node.power", "pve02", "cycle", "--confirm", "pve02").exit == 3
    assert lab.status()["nodes"][1]["state"] != "off"
    ran = operator.fab("node.power", "pve02", "cycle", "--confirm", "kill pve02", "--json")
    assert (ran.exit, ran.document["outcome"]) == (0, "on")
    assert operator.until().exit == 0
