"""Tests that a change waits until pmxcfs has expired a stale lock."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


def test_ha_change_waits_for_a_stale_pmxcfs_lock_and_reports_its_path(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    lock = "/etc/pve/priv/lock/domain-ha"
    assert lab.exec("pve01", ["sh", "-c", f"until mkdir {lock}; do sleep 0.2; done"])[0] == 0

    changed = operator.fab("ha.add", "105", "--max-restart", "3", "--yes", seconds=240, PVEFLEET_STATE=str(tmp_path))

    assert changed.exit == 0, (changed.out, changed.err)
    assert f": {lock} is locked" in changed.err
    assert b"max_restart 3" in lab.exec("pve01", ["ha-manager", "config"])[1]
    assert operator.fab("ha.remove", "105", "--yes", PVEFLEET_STATE=str(tmp_path)).exit == 0
