"""The agent starts the cluster after a shutdown that has asked for it."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.scenarios.lab_ha import Ha, ha, is_well, lab_cluster
from tests.support.scenarios.lab_maintenance import running
from tests.support.waiting import wait_until
from tests.system.conftest import Operator

__all__ = ["ha", "lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]


def test_guests_run_again_after_power_returns(operator: Operator, lab: Lab, ha: Ha, tmp_path: Path) -> None:
    before = running(lab)
    operator.fab("node.install", "--yes")
    operator.change(tmp_path / "one", "cluster.shutdown", "--auto-start", "--confirm", "lab")
    assert wait_until(lambda: {row["state"] for row in lab.status()["nodes"]} == {"off"}, 30)

    for name in lab.names:
        lab.start(name)

    assert wait_until(lambda: running(lab) == before, 300), (running(lab), before)
    ha.until(is_well)
