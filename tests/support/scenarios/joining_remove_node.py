"""An in-memory cluster, and helpers that plan and run the removal of running or dead nodes."""

from __future__ import annotations

from pathlib import Path

from pvefleet.cluster.run import RunReport
from pvefleet.core.evidence import Proof
from pvefleet.core.evidence_level import Level
from pvefleet.engine import planning, runs
from pvefleet.findings.catalogue import kind_by_code
from pvefleet.membership.remove import RemoveNode
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World
from tests.support.member_stage import MemberStage
from tests.support.stage import Process, Stage

RUN = "20261121-032104-0001"


def make_bmc_proof(node: str, *, suffices: bool = True) -> Proof:
    findings = () if suffices else (kind_by_code("EVD-E-0001").finding(node, f"{node} is not down"),)
    return Proof(node, not suffices, Level.E4 if suffices else Level.E0, Level.E4, suffices, (), findings)


def apply_poweroff(stage: Stage, _node: str, argv: list[str]) -> None:
    """Apply ``ssh … systemctl poweroff``: after 4 s the node is off, and its BMC confirms that."""
    if argv[0] != "ssh":
        return
    name = next(argument.removeprefix("HostKeyAlias=") for argument in argv if argument.startswith("HostKeyAlias="))

    def power_off() -> None:
        stage.world.kill(name)
        stage.proofs = (*stage.proofs, make_bmc_proof(name))

    stage.call_later(4.0, power_off)


def make_removal_stage(
    directory: Path, count: int = 4, *, dead: tuple[str, ...] = (), device: bool = False
) -> MemberStage:
    world = World(count)
    world.vm(100, "pve01", status="running")
    world.device = QDeviceModel() if device else None
    stage = MemberStage(directory, world, apply_poweroff)
    for name in dead:
        world.kill(name)
        stage.proofs = (*stage.proofs, make_bmc_proof(name))
    return stage


REMOVE_RUNNING_NODE = RemoveNode(("pve04",), provable=True)
REMOVE_TWO_DEAD_NODES = RemoveNode(("pve02", "pve03"), dead=True, off=(("pve02", "burnt"), ("pve03", "burnt")))


def plan_removal(process: Process, procedure: RemoveNode = REMOVE_RUNNING_NODE) -> planning.Planned:
    return planning.plan(procedure, process.run_context().observe(procedure.reads), ())


def run_removal(process: Process, procedure: RemoveNode = REMOVE_RUNNING_NODE) -> RunReport:
    plan = plan_removal(process, procedure)
    assert plan.report.refusals == ()
    return runs.start(plan, process.run_context(), RUN)
