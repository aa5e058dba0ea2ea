"""An in-memory cluster with HA guests, and helpers that plan and run changes of HA rules."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunReport
from pvefleet.features.ha import rules_command
from pvefleet.features.ha.manage_rules import AddRule
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for

RUN = "20261121-032104-0001"
CONF = "memory: 512\n"


def make_add_rule(rule: str, **options: Any) -> AddRule:
    return rules_command.add_rule(rule, rules_command.parse_rule_options(**options))


def make_ha_rules_stage(directory: Path, *, version: str = "9.2.11", nodes: int = 3) -> Stage:
    """Return a cluster with the HA guests 100 and 101 on pve01, and the HA guest 102 and non-HA guest 103 on pve02."""
    world = World(nodes)
    for node in world.nodes.values():
        node.version = version
    for vmid, node_name in ((100, "pve01"), (101, "pve01"), (102, "pve02"), (103, "pve02")):
        world.vm(vmid, node_name, CONF, status="running")
        if vmid != 103:
            world.add(f"vm:{vmid}", node_name)
    return Stage(directory, world)


def ha_world_of(stage: Stage) -> World:
    return stage.world


def plan_rule_change(process: Process, procedure: Any) -> planning.Planned:
    return planning.plan(procedure, facts_for(procedure, process.run_context()), ())


def run(stage: Stage, procedure: Any, name: str = RUN) -> RunReport:
    process = stage.process(name)
    return runs.start(plan_rule_change(process, procedure), process.run_context(), name)
