"""An in-memory cluster, and helpers that plan and run the removal of running or dead nodes."""

from __future__ import annotations

from pathlib import Path

from pvefleet.cluster.run import RunReport
from pvefleet.core.evidence import Proof
from pvefleet.core.evidence_level import Level
from pvefleet.engine import planning, runs
from pvefleet.findings.catalogue import kind_by_code
from pvefleet.membership.remove import RemoveNode
from tests.support.device import Device
from tests.support.member_stage import MemberStage
from tests.support.stage import Process, Stage
from tests.support.world import World

RUN = "20261121-032104-0001"


def proof(node: str, *, suffices: bool = True) -> Proof:
    findings = () if suffices else (kind_by_code("EVD-E-0001").finding(node, f"{node} is not down"),)
    return Proof(node, not suffices, Level.E4 if suffices else Level.E0, Level.E4, suffices, (), findings)


def powers_off(stage: Stage, _node: str, argv: list[str]) -> None:
    """Apply ``ssh … systemctl poweroff``: after 4 s the node is off, and its BMC confirms that."""
    if argv[0] != "ssh":
        return
    name = next(argument.removeprefix("HostKeyAlias=") for argument in argv if argument.startswith("HostKeyAlias="))

    def power_off() -> None:
        stage.world.kill(name)
        stage.proofs = (*stage.proofs, proof(name))

    stage.later(4.0, power_off)


def staged(directory: Path, count: int = 4, *, dead: tuple[str, ...] = (), device: bool = False) -> MemberStage:
    world = World(count)
    world["pve01"].vms = {100: "running"}
    world.device = Device() if device else None
    stage = MemberStage(directory, world, powers_off)
    for name in dead:
        world.kill(name)
        stage.proofs = (*stage.proofs, proof(name))
    return stage


ALIVE = RemoveNode(("pve04",), provable=True)
RESCUE = RemoveNode(("pve02", "pve03"), dead=True, off=(("pve02", "burnt"), ("pve03", "burnt")))


def planned(process: Process, procedure: RemoveNode = ALIVE) -> planning.Planned:
    return planning.plan(procedure, process.site().observe(procedure.reads), ())


def start(process: Process, procedure: RemoveNode = ALIVE) -> RunReport:
    plan = planned(process, procedure)
    assert plan.report.refusals == ()
    return runs.start(plan, process.site(), RUN)
