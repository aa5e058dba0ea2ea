"""Plan and start joins on an in-memory cluster, and inspect the result."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import RunReport
from pvefleet.features.membership.connectivity import select_participants, supplement_from_facts
from pvefleet.features.membership.join import JoinCluster
from pvefleet.features.membership.preflight_records import Candidate
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.tasks import Task
from tests.support.join_stage import make_join_stage
from tests.support.network import Network
from tests.support.plans import facts_for

RUN = "20261121-032104-0001"
WORKSTATION_KEY = "ssh-ed25519 AAAAours me@here"


def join_procedure(stage: Stage, *names: str) -> JoinCluster:
    """Return the join procedure for the nodes *names*, with the addresses that hosts.toml would give."""
    world = stage.world
    candidates = tuple(
        Candidate(name, tuple((link, f"10.{77 + link}.0.{world[name].nodeid}") for link in range(world.links)))
        for name in names
    )
    return JoinCluster(candidates, login=WORKSTATION_KEY)


def plan_join(
    process: Process, *names: str, accepts: tuple[Accept, ...] = (), network: Network | None = None
) -> planning.Planned:
    procedure = join_procedure(process.stage, *names)  # type: ignore[arg-type]
    facts = facts_for(procedure, process.run_context())
    if network:
        pairs = supplement_from_facts(facts, network.probe_all_pairs(select_participants(facts, procedure.joiners)))
        procedure = replace(procedure, pairs=pairs)
    return planning.plan(procedure, facts, accepts)


def start_join(process: Process, *names: str, accepts: tuple[Accept, ...] = ()) -> RunReport:
    plan = plan_join(process, *names, accepts=accepts)
    assert plan.report.refusals == ()
    return runs.start(plan, process.run_context(), RUN)


def nodes_that_ran_pvecm_add(stage: Stage) -> list[str]:
    return [name for name, line in stage.commands_run if line.startswith("pvecm add")]


def member_names(stage: Stage) -> list[str]:
    return [node.name for node in stage.world.nodelist]


def step_phases(report: RunReport | None) -> dict[str, str]:
    assert report is not None
    return {step.id: step.phase for step in report.steps}


def is_fully_joined(stage: Stage) -> bool:
    """Check that every listed node has quorum, a writable /etc/pve and a certificate from the cluster CA."""
    return all(stage.world.is_writable(node.name) and node.has_certificate for node in stage.world.nodelist)


def add_guest_to_pve03(stage: Stage) -> None:
    stage.world.vm(100, "pve03")


def start_manual_join(stage: Stage, name: str) -> None:
    """Start ``pvecm add`` on a node, without a run."""
    (folder := stage.tasks.directory(name) / "join").mkdir(parents=True)
    (folder / "began").touch()
    stage.tasks.start(Task(name, folder, ["pvecm", "add", "10.77.0.1"]))


def make_manual_join_stage(directory: Path, interruption: str, *others: str) -> Stage:
    """Return a cluster with a QDevice after a manual ``pvecm add`` on pve03, which ignores the QDevice.

    *interruption* is a value of ``WorldNode.join_break``, or empty for a join that completes.
    """
    stage = make_join_stage(directory, 2, "pve03", *others, device=True, pve03=interruption)
    start_manual_join(stage, "pve03")
    stage.advance_time(20.0)
    stage.commands_run.clear()
    return stage


def kill_if(condition: object) -> None:
    if condition:
        raise Killed
