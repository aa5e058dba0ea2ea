"""An in-memory cluster, and helpers that plan and run the removal of running or dead nodes."""

from __future__ import annotations

import re
from pathlib import Path

from pvefleet.core.evidence import Proof
from pvefleet.core.evidence_level import Level
from pvefleet.core.findings.catalogue import kind_by_code
from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunReport
from pvefleet.features.membership.remove import RemoveNode
from tests.support.conf_stage import make_conf_stage
from tests.support.in_memory.call import Call
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World
from tests.support.plans import facts_for

RUN = "20261121-032104-0001"


def make_bmc_proof(node: str, *, suffices: bool = True) -> Proof:
    findings = () if suffices else (kind_by_code("EVD-E-0001").finding(node, f"{node} is not down"),)
    return Proof(node, not suffices, Level.E4 if suffices else Level.E0, Level.E4, suffices, (), findings)


def confirm_power_offs(stage: Stage) -> Stage:
    """Let the BMC of a node confirm that the node is off, five seconds after ``systemctl poweroff``."""
    stage.after(r"systemctl poweroff$", _confirm_later)
    return stage


def _confirm_later(call: Call) -> None:
    name = "".join(re.findall(r"HostKeyAlias=(\S+)", call.line)) or call.name
    call.stage.call_later(5.0, lambda: setattr(call.stage, "proofs", (*call.stage.proofs, make_bmc_proof(name))))


def make_removal_stage(directory: Path, count: int = 4, *, dead: tuple[str, ...] = (), device: bool = False) -> Stage:
    world = World(count)
    world.vm(100, "pve01", status="running")
    world.device = QDeviceModel() if device else None
    stage = confirm_power_offs(make_conf_stage(directory, world))
    for name in dead:
        world.kill(name)
        stage.proofs = (*stage.proofs, make_bmc_proof(name))
    return stage


REMOVE_RUNNING_NODE = RemoveNode(("pve04",), provable=True)
REMOVE_TWO_DEAD_NODES = RemoveNode(("pve02", "pve03"), dead=True, off=(("pve02", "burnt"), ("pve03", "burnt")))


def plan_removal(process: Process, procedure: RemoveNode = REMOVE_RUNNING_NODE) -> planning.Planned:
    return planning.plan(procedure, facts_for(procedure, process.run_context()), ())


def run_removal(process: Process, procedure: RemoveNode = REMOVE_RUNNING_NODE) -> RunReport:
    plan = plan_removal(process, procedure)
    assert plan.report.refusals == ()
    return runs.start(plan, process.run_context(), RUN)
