"""Tests for the HA group tasks on a lab that emulates Proxmox VE 8."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.scenarios.lab_ha import lab_cluster
from tests.system.conftest import Operator

__all__ = ["lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


@pytest.mark.story("ha.add-group", "ha.set-group", "ha.remove-group")
@pytest.mark.parametrize("lab_cluster", ["8"], indirect=True)
def test_ha_group_can_be_added_given_a_guest_and_removed_on_proxmox_ve_8(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    def fab(*argv: str) -> None:
        result = operator.fab(*argv, "--yes", PVEFLEET_STATE=str(tmp_path / "state"))
        assert result.exit == 0, (argv, result.out, result.err)

    def file(name: str) -> str:
        return lab.exec("pve01", ["cat", f"/etc/pve/ha/{name}.cfg"])[1].decode()

    fab("ha.add-group", "shops", "--prefer", "pve01,pve02")
    assert "nodes pve01:2,pve02:1" in file("groups")

    fab("ha.set-group", "shops", "--add-guests", "103", "--failback", "no")
    assert "nofailback 1" in file("groups")
    assert "group shops" in file("resources")

    fab("ha.remove-group", "shops")
    assert "group: shops" not in file("groups") + file("resources")
