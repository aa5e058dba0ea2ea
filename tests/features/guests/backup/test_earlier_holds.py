"""Releases up to 0.5.0 disabled a pool's backup job for all its guests when they held one of them."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.owed_stage import POOL_JOB
from tests.support.rebuilt_cluster import RebuiltWorld, disk
from tests.support.stage_operator import StageOperator

pytestmark = pytest.mark.slow

FOR_A_SITE = {
    "by": "guest.restore",
    "onboot": False,
    "site": {"name": "prod", "data_time": int(NOW), "from_backup": True},
}


@pytest.mark.parametrize("hold", [{}, FOR_A_SITE], ids=["lost disk", "site"])
def test_the_status_leads_to_a_backup_job_for_the_other_guests(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, hold: dict[str, object]
) -> None:
    world = RebuiltWorld()
    world.set_origin("")
    world.vm(201, "pve01", disk(201))
    world.vm(202, "pve01", status="running")
    world.hold(201, backup_jobs={"nightly": "disable"}, **hold)
    world.shared.files["user.cfg"] = "pool:servers::201,202::\n"
    world.shared.files["jobs.cfg"] = POOL_JOB.replace("enabled 1", "enabled 0")
    operator = StageOperator(Stage(tmp_path, world), monkeypatch)

    operator.type(operator.type("fab cluster.status"))
    assert "no guest of pve01 can be released" in operator.last.summary
    operator.type("fab cluster.status")

    assert "\tvmid 202\n" in world.shared.files["jobs.cfg"], "\n".join(operator.transcript)
    assert not any("for all their guests" in finding.message for finding in operator.last.findings)
