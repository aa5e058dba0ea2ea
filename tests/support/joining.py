"""Joins in memory: how they are planned and begun, and what has become of the cluster."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from pvefleet.cluster.preflight_report import Candidate
from pvefleet.cluster.run import RunReport
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.membership.connectivity_participants import select_participants, supplement_from_facts
from pvefleet.membership.join import JoinCluster
from tests.support.join_stage import JoinStage, joins, staged
from tests.support.network import Network
from tests.support.stage import Killed, Process

RUN = "20261121-032104-0001"
WORKSTATION_KEY = "ssh-ed25519 AAAAours me@here"


def join(stage: JoinStage, *names: str) -> JoinCluster:
    """The procedure for nodes, with the addresses that hosts.toml would give."""
    world = stage.world
    candidates = tuple(
        Candidate(name, tuple((link, f"10.{77 + link}.0.{world[name].nodeid}") for link in range(world.links)))
        for name in names
    )
    return JoinCluster(candidates, login=WORKSTATION_KEY)


def planned(
    process: Process, *names: str, accepts: tuple[Accept, ...] = (), network: Network | None = None
) -> planning.Planned:
    procedure = join(process.stage, *names)  # type: ignore[arg-type]
    facts = process.site().observe(procedure.reads)
    if network:
        found = supplement_from_facts(facts, network.look(select_participants(facts, procedure.joiners)))
        procedure = replace(procedure, pairs=found)
    return planning.plan(procedure, facts, accepts)


def start(process: Process, *names: str, accepts: tuple[Accept, ...] = ()) -> RunReport:
    plan = planned(process, *names, accepts=accepts)
    assert plan.report.refusals == ()
    return runs.start(plan, process.site(), RUN)


def added(stage: JoinStage) -> list[str]:
    return [name for name, line in stage.asked if line.startswith("pvecm add")]


def members(stage: JoinStage) -> list[str]:
    return [node.name for node in stage.world.inside]


def phases(report: RunReport | None) -> dict[str, str]:
    assert report is not None
    return {step.id: step.phase for step in report.steps}


def whole(stage: JoinStage) -> bool:
    """Has every listed node quorum, a writable /etc/pve and a certificate of the cluster's?"""
    return all(
        stage.world._quorum(node)[0] == 0 and node.pmxcfs == "running" and node.name in stage.certified
        for node in stage.world.inside
    )


def has_a_guest(stage: JoinStage) -> None:
    stage.world["pve03"].vms[100] = "stopped"


def left_by(folder: Path, how: str, *others: str) -> JoinStage:
    """``pvecm add`` was typed by hand on pve03, in a cluster with a QDevice, which it does not look at."""
    stage = staged(folder, 2, "pve03", *others, device=True, pve03=how)
    joins(stage, "pve03", ["pvecm", "add"])
    stage.pass_time(20.0)
    return stage


def kill_once(holds: object) -> None:
    if holds:
        raise Killed
