"""Standalone in-memory nodes, and helpers that plan and run the creation of a cluster."""

from __future__ import annotations

from pathlib import Path

from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import RunReport
from pvefleet.features.membership.create import CreateCluster
from pvefleet.features.membership.preflight_records import Candidate
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for

RUN = "20261121-032104-0001"
CREATE = CreateCluster(Candidate("pve01", ((0, "10.77.0.1"), (1, "10.78.0.1"))))


def stage_with_standalone_nodes(directory: Path, *, members: int = 0) -> Stage:
    """Return two standalone nodes, next to a cluster of *members* nodes. Without a cluster, pve01 has a guest."""
    world = World(members)
    for number in (1, 2):
        world.add_standalone_node(f"pve{members + number:02d}")
    if not members:
        world.vm(100, "pve01", status="running")
    return Stage(directory, world)


def plan_cluster_creation(process: Process, *accepts: Accept, procedure: CreateCluster = CREATE) -> planning.Planned:
    return planning.plan(procedure, facts_for(procedure, process.run_context(), accepts), accepts)


def run_cluster_creation(process: Process) -> RunReport:
    return runs.start(plan_cluster_creation(process), process.run_context(), RUN)
