"""What Proxmox VE does by itself after a case: failed nodes return, HA moves guests, and the scheduler replicates."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from tests.support.in_memory.stage import Stage
from tests.support.write_tracking_stage import run_replication

SETTLING_SECONDS = 300
"""The time in which the commands that are still running on the nodes take effect, and in which HA moves a guest."""


@contextmanager
def collected_violations(stage: Stage) -> Iterator[list[str]]:
    """Collect the broken invariants in a list, instead of failing the test at the first one."""
    stage.violations = []
    try:
        yield stage.violations
    finally:
        stage.violations = None


def let_proxmox_work(stage: Stage) -> list[str]:
    """Power on the members that are off, let HA work and every enabled job run, and return the broken invariants."""
    world = stage.world
    if not world.replication_jobs:
        return []
    with collected_violations(stage) as violations:
        for node in world.nodelist:
            if not node.is_powered and node.name not in world.removed_nodes:
                stage.power_on(node.name)
        stage.advance_time(SETTLING_SECONDS)
        run_replication(stage)
        stage.advance_time(SETTLING_SECONDS)
    return violations
