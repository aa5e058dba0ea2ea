"""An in-memory cluster with a former member, and helpers that plan and run its reset to a standalone node."""

from __future__ import annotations

from pathlib import Path

from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunReport
from pvefleet.features.membership.reset import ResetNode
from tests.support.conf_stage import make_conf_stage
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World
from tests.support.plans import facts_for

RUN = "20261121-032104-0001"
NODE = "pve03"
RESET = ResetNode(NODE)


def make_reset_stage(directory: Path, count: int = 3, *, listed: bool = False, device: bool = False) -> Stage:
    """Return a cluster in which pve03 was removed and has booted again.

    With *listed*, the join of pve03 was interrupted instead, so the nodelist still has it.
    """
    world = World(count)
    world.device = QDeviceModel() if device else None
    stage = make_conf_stage(directory, world)
    stage.logins = tuple((name, "") for name in world.nodes)
    stage.world[NODE].corosync, stage.world[NODE].pmxcfs = "stopped", "read-only"
    if not listed:
        stage.run("pve01", f"pvecm delnode {NODE}")
        stage.commands_run.clear()
    return stage


def plan_reset(process: Process, procedure: ResetNode = RESET) -> planning.Planned:
    return planning.plan(procedure, facts_for(procedure, process.run_context()), ())


def run_reset(process: Process) -> RunReport:
    plan = plan_reset(process)
    assert plan.report.refusals == ()
    return runs.start(plan, process.run_context(), RUN)
