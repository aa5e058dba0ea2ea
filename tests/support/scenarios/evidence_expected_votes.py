"""An in-memory cluster that has lost quorum, evidence about its offline nodes, and helpers that set expected votes."""

from __future__ import annotations

from pathlib import Path

from pvefleet.core.evidence import Proof
from pvefleet.core.evidence_level import Level
from pvefleet.core.findings.catalogue import kind_by_code
from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunReport
from pvefleet.features.corosync.expected_votes.procedure import SetExpectedVotes
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for

RUN = "20261121-032104-0001"


def make_proof(node: str, *, suffices: bool = True, alive: bool = False) -> Proof:
    code = "EVD-E-0001" if alive else "EVD-E-0003"
    findings = () if suffices else (kind_by_code(code).finding(node, f"{node} is not proven down"),)
    return Proof(node, alive, Level.E3 if suffices else Level.E0, Level.E3, suffices, (), findings)


def stage_with_one_survivor(directory: Path) -> Stage:
    """Return a cluster in which two of three nodes are proven to be down."""
    stage = Stage(directory, World(3))
    for name in ("pve02", "pve03"):
        stage.world.kill(name)
    stage.proofs = (make_proof("pve02"), make_proof("pve03"))
    return stage


def plan_expected_votes(process: Process, votes: int = 1) -> planning.Planned:
    procedure = SetExpectedVotes(votes, (("pve02", "its cord is pulled"), ("pve03", "its cord is pulled")))
    return planning.plan(procedure, facts_for(procedure, process.run_context()), ())


def run_expected_votes(process: Process) -> RunReport:
    return runs.start(plan_expected_votes(process), process.run_context(), RUN)
