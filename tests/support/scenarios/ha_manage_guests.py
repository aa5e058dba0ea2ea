"""Setup and helpers that tests/ha/test_manage_guests.py shares with other tests."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from pvefleet.cluster.run import RunReport
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from tests.support import ha_stage
from tests.support.ha_stage import HaCluster
from tests.support.stage import Process, Stage

RUN = "20261121-032104-0001"
CONF = "name: web\nmemory: 512\n"


def staged(folder: Path) -> Stage:
    """100 runs, 101 is off, 102 runs under HA; the manager is on pve01."""
    world = HaCluster(3)
    world.vm(100, "pve01", CONF, status="running")
    world.vm(101, "pve02", CONF, status="stopped")
    world.vm(102, "pve03", CONF, status="running")
    world.add("vm:102", "pve03", failback="0")
    return ha_stage.staged(folder, world)


def planned(process: Process, procedure: Any, *accepts: Accept) -> planning.Planned:
    return planning.plan(procedure, process.site().observe(procedure.reads), accepts)


def run(stage: Stage, procedure: Any) -> RunReport:
    process = stage.process("one")
    return runs.start(planned(process, procedure), process.site(), RUN)
