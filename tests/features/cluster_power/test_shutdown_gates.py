"""cluster.shutdown powers nothing off while the state of a node is unknown."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.engine import runs
from pvefleet.features.cluster_power.shutdown_cluster import ShutdownCluster
from tests.support.scenarios.engine_gates import plan_procedure
from tests.support.site_stage import make_site_stage

RUN = "20261121-032104-0001"
SHUTDOWN = ShutdownCluster(nodes=("pve01", "pve02", "pve03"))


@pytest.mark.slow
@pytest.mark.parametrize("node", ["pve01", "pve03"])
def test_cluster_shutdown_powers_off_no_node_when_one_is_unreachable_at_the_final_check(
    tmp_path: Path, node: str
) -> None:
    """The run cannot verify that no guest is running on the unreachable node."""
    stage = make_site_stage(tmp_path)
    process = stage.process("one")
    plan = plan_procedure(process, SHUTDOWN)

    def kill_node(_: int) -> None:
        if any(event.step == "down/1" and event.phase == "done" for event in process.events):
            stage.world.kill(node)

    process.on_kill_point = kill_node
    report = runs.start(plan, process.run_context(), RUN)

    assert [(step.id, step.why) for step in report.steps if step.phase == "refused"] == [
        ("idle", f"{node} is unreachable")
    ]
    assert not [line for _, line in stage.commands_run if "poweroff" in line]
