"""An in-memory cluster with packet filters for the corosync link test, and a fault for each gate of that test."""

from __future__ import annotations

from collections.abc import Callable

from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunReport
from pvefleet.features.corosync.test_link import TestLink as LinkTest
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.plans import facts_for

RUN = "20261121-032104-0001"
NODE, LINK = "pve02", 1


def plan_link_test(process: Process) -> planning.Planned:
    procedure = LinkTest(LINK, NODE)
    return planning.plan(procedure, facts_for(procedure, process.run_context()), ())


def run_link_test(process: Process) -> RunReport:
    plan = plan_link_test(process)
    assert plan.report.refusals == ()
    return runs.start(plan, process.run_context(), RUN)


FAULTS_BY_GATE: dict[str, Callable[[Stage], object]] = {
    "all_nodes_are_members": lambda stage: stage.world["pve03"].overrides.update({"quorum": (124, "", "")}),
    "all_links_connected": lambda stage: stage.world.cut.add(("pve03", 0)),
    "is_ha_settled": lambda stage: [
        node.overrides.update({"ha-files": (3, "", "cannot be read")}) for node in stage.world.nodes.values()
    ],
    "watchdogs_allow_change": lambda stage: stage.world[NODE].overrides.update(
        {"ha-watchdog": (0, "armed\nSoftware Watchdog\n", "")}
    ),
}
