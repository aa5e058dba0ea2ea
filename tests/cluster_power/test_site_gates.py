"""cluster.shutdown powers nothing off while the state of a node is unknown."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.cluster_power.shutdown_cluster import ShutdownCluster
from pvefleet.engine import runs
from tests.support.scenarios.engine_gates import planned
from tests.support.site_stage import site

RUN = "20261121-032104-0001"
SHUTDOWN = ShutdownCluster(nodes=("pve01", "pve02", "pve03"))


@pytest.mark.slow
@pytest.mark.parametrize("node", ["pve01", "pve03"])
def test_a_node_that_falls_silent_before_the_last_look_keeps_all_others_on(tmp_path: Path, node: str) -> None:
    """Nobody has seen that nothing runs there."""
    stage = site(tmp_path)
    process = stage.process("one")
    plan = planned(process, SHUTDOWN)

    def spoil(_: int) -> None:
        if any(event.step == "down/1" and event.phase == "done" for event in process.events):
            stage.world.kill(node)

    process.at_moment = spoil
    report = runs.start(plan, process.site(), RUN)

    assert [(one.id, one.why) for one in report.steps if one.phase == "refused"] == [("idle", f"{node} is unreachable")]
    assert not [line for _, line in stage.asked if "poweroff" in line]
