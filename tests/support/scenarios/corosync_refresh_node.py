"""An in-memory cluster in which one node has an outdated corosync.conf, and helpers that refresh that node."""

from __future__ import annotations

from pathlib import Path

from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunReport
from pvefleet.features.corosync.refresh_node import RefreshNode
from tests.support.conf_stage import make_conf_stage
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for

RUN = "20261121-032104-0001"
OUTDATED_NODE = "pve03"


def stage_with_outdated_node(directory: Path, **options: tuple[str, ...]) -> Stage:
    """Return a cluster that runs config_version 4. pve03 has version 3 in its file, and its corosync has exited."""
    world = World(3)
    for name in ("pve01", "pve02"):
        world[name].record_version = 4
    world[OUTDATED_NODE].corosync, world[OUTDATED_NODE].pmxcfs = "stopped", "read-only"
    return make_conf_stage(directory, world, **options)


def plan_refresh(process: Process) -> planning.Planned:
    procedure = RefreshNode(OUTDATED_NODE)
    return planning.plan(procedure, facts_for(procedure, process.run_context()), ())


def run_refresh(process: Process) -> RunReport:
    plan = plan_refresh(process)
    assert plan.report.refusals == ()
    return runs.start(plan, process.run_context(), RUN)


def corosync_files(stage: Stage) -> list[str]:
    """Return the names of the files in the corosync directories of all nodes."""
    return sorted(path.name for path in stage.root.glob("nodes/*/corosync/*"))
