"""A node that runs Ceph reboots and is switched off: with noout, with Ceph's consent, and not without it."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lab import scenes
from lab.client import Lab
from tests.support.ceph_lab import state, without_ceph
from tests.support.changing import Changing
from tests.support.scenarios.lab_ha import Ha, ha, is_well, lab_cluster
from tests.support.scenarios.lab_maintenance import NODE
from tests.system.conftest import Operator

__all__ = ["ha", "lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(500)]


@pytest.fixture
def ceph(lab: Lab) -> Iterator[Lab]:
    """The lab, with Ceph on all of its nodes."""
    scenes.ceph(lab)
    yield lab
    without_ceph(lab)


def test_a_node_with_ceph_reboots_under_noout(operator: Operator, ceph: Lab, ha: Ha, tmp_path: Path) -> None:
    boots = ha.boots()

    code, lines, err = Changing(operator.hosts, tmp_path, "node.reboot", NODE, "--yes").end()

    assert code == 0, (lines[-1:], err)
    done = [line["step"] for line in lines if line.get("phase") == "done"]
    assert done.index("ceph/noout") < done.index(f"reboot/{NODE}") < done.index("ceph/noout-off")
    assert ha.boots() == boots | {NODE: boots[NODE] + 1}
    assert "noout" not in state(ceph)["flags"]
    assert state(ceph)["keys"] == {}
    ha.until(is_well)


def test_without_cephs_consent_no_node_goes_down(operator: Operator, ceph: Lab) -> None:
    """One of its monitors was never brought back: two are left, and both are needed."""
    scenes.ceph(ceph, mons=["gone", *ceph.names[1:]])

    refused = operator.fab("node.reboot", NODE, "--plan", "--json")

    assert refused.exit == 3
    assert ("CEP-E-0001", NODE) in refused.findings


def test_noout_stays_while_a_node_is_off(operator: Operator, ceph: Lab, ha: Ha, tmp_path: Path) -> None:
    operator.change(tmp_path, "node.shutdown", NODE)

    assert "noout" in state(ceph)["flags"]
    assert state(ceph)["keys"] == {"pvefleet/noout": f"node.shutdown {NODE}"}

    ceph.start(NODE)
    ceph.settle()
    operator.change(tmp_path / "back", "node.undrain", NODE)
    ha.until(is_well)
