"""Measure how the CPU time of plans and drills grows with the number of guests."""

from __future__ import annotations

import gc
import io
import time
from collections.abc import Callable, Mapping
from dataclasses import replace

from benchmarks import worlds
from benchmarks.plan import Plan
from benchmarks.report import Results, Row, Table
from benchmarks.sampling import Sample
from pvefleet.engine import planning
from pvefleet.failover.decide import FailoverOptions, decide_failover
from pvefleet.findings.catalogue import kind_by_code
from pvefleet.maintenance.drain_node import Drain
from pvefleet.runbooks import drill
from pvefleet.views.console import console
from pvefleet.views.findings import print_findings
from tests.support.failover_world import failover_facts, make_failover_world

Work = Callable[[], int]
"""A function that runs a workload once on prepared facts, and returns the number of guests in its result."""

_NODES, _SMALL, _LARGE = 16, 500, 5000


def drain_plan(nodes: int, guests: int) -> Work:
    """Prepare the plan of ``node.drain`` in a cluster where every guest is replicated."""
    facts = worlds.replicated_guests(nodes, guests).facts(*Drain.reads)
    # A copy of the facts has no cached results.
    return lambda: len(planning.plan(Drain("pve02"), replace(facts), ()).report.guests)


def ha_drill(nodes: int, guests: int) -> Work:
    """Prepare ``runbook.drill`` for HA guests on shared storage."""
    facts = worlds.shared_ha_guests(nodes, guests).facts(*drill.DRILL_SECTIONS)
    return lambda: len(drill.predict_recovery(replace(facts), "", drill.Objectives(), {}).guests)


def replica_drill(nodes: int, guests: int) -> Work:
    """Prepare ``runbook.drill`` for replicated guests outside HA."""
    facts = worlds.replicated_guests(nodes, guests).facts(*drill.DRILL_SECTIONS)
    return lambda: len(drill.predict_recovery(replace(facts), "", drill.Objectives(), {}).guests)


def failover_decision(nodes: int, guests: int) -> Work:
    """Prepare the decision of ``guest.failover`` for a dead node whose guests have two replicas each."""
    world = make_failover_world(nodes)
    others = [name for name in world.nodes if name != "pve02"]
    for number in range(guests):
        replicas = {others[number % len(others)]: 120, others[(number + 1) % len(others)]: 60}
        world.guest(100 + number, replicas, "onboot: 1\nmemory: 16\n", disks=2)
    facts = failover_facts(world)

    def work() -> int:
        decision = decide_failover(replace(facts), FailoverOptions("pve02"))
        return len(decision.going) + len(decision.staying)

    return work


def printed_findings(_nodes: int, guests: int) -> Work:
    """Prepare printing one finding for each guest."""
    findings = [kind_by_code("GST-W-0004").finding(str(vmid), f"VM {vmid} is locked") for vmid in range(guests)]

    def work() -> int:
        print_findings(findings, console(io.StringIO(), 80), if_none="")
        return len(findings)

    return work


WORKLOADS: Mapping[str, Callable[[int, int], Work]] = {
    "node.drain plan, replicated guests": drain_plan,
    "runbook.drill, HA guests": ha_drill,
    "runbook.drill, replicated guests": replica_drill,
    "guest.failover decision": failover_decision,
    "printed findings": printed_findings,
}


def measure(plan: Plan) -> Results:
    """Run each workload alternately with 500 and with 5,000 guests."""
    tables = []
    for name, prepare in WORKLOADS.items():
        plan.report(name)
        small, large = prepare(_NODES, _SMALL), prepare(_NODES, _LARGE)
        rounds = [(_processor_seconds(small), _processor_seconds(large)) for _ in range(plan.rounds)]
        few, many = (Sample(values) for values in zip(*rounds, strict=True))
        command = f"benchmarks.growth.{prepare.__name__}"
        rows = [Row(f"{_SMALL:,} guests", few, command), Row(f"{_LARGE:,} guests", many, command)]
        remark = f"Processor time on {_NODES} nodes in memory, after the facts were read."
        tables.append(Table(f"Growth: {name}", rows, base=rows[0].name, remark=remark))
    return Results(tables)


def _processor_seconds(work: Work) -> float:
    """Time one run. The garbage collector is kept away from the generated clusters, which a real run does not have."""
    gc.collect()
    gc.freeze()
    try:
        began = time.process_time()
        work()
        return time.process_time() - began
    finally:
        gc.unfreeze()
