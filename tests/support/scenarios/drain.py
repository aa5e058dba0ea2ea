"""Plan and run a procedure on an in-memory cluster with guests, and find out where the guests run."""

from __future__ import annotations

from typing import Any

from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import PlanReport, RunReport
from tests.support.in_memory.stage import Stage
from tests.support.plans import facts_for


def plan(stage: Stage, procedure: Any, *accepts: Accept) -> PlanReport:
    return planning.plan(procedure, facts_for(procedure, stage.process("plan").run_context(), accepts), accepts).report


def run(stage: Stage, procedure: Any, number: int = 1) -> RunReport:
    process = stage.process(f"run{number}")
    planned = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
    assert planned.report.refusals == (), planned.report
    return runs.start(planned, process.run_context(), f"20261121-032104-000{number}")


def running_guests(stage: Stage) -> dict[int, str]:
    """Return the node of each running guest, by VMID."""
    nodes_by_vmid = {}
    for node in stage.world.nodes.values():
        nodes_by_vmid |= {
            vmid: node.name for vmid, status in (node.vms | node.containers).items() if status == "running"
        }
    return dict(sorted(nodes_by_vmid.items()))


def memory_config(gib: int) -> str:
    return f"memory: {gib * 1024}\n"
