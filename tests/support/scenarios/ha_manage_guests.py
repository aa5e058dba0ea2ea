"""An in-memory cluster with HA and non-HA guests, and helpers that plan and run changes of HA resources."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import RunReport
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for

RUN = "20261121-032104-0001"
CONF = "name: web\nmemory: 512\n"


def make_ha_guests_stage(directory: Path) -> Stage:
    """Return a cluster with the running VM 100, the stopped VM 101 and the HA guest 102. The master CRM is on pve01."""
    world = World(3)
    world.vm(100, "pve01", CONF, status="running")
    world.vm(101, "pve02", CONF, status="stopped")
    world.vm(102, "pve03", CONF, status="running")
    world.add("vm:102", "pve03", failback="0")
    return Stage(directory, world)


def plan_ha_change(process: Process, procedure: Any, *accepts: Accept) -> planning.Planned:
    return planning.plan(procedure, facts_for(procedure, process.run_context(), accepts), accepts)


def run(stage: Stage, procedure: Any) -> RunReport:
    process = stage.process("one")
    return runs.start(plan_ha_change(process, procedure), process.run_context(), RUN)
