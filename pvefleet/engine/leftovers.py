"""Advise the commands that remove what the failed steps of a run have left behind, and that a retry cannot remove."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from pvefleet.cluster.run import CLOSED, RunReport
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.program import PROGRAM
from pvefleet.engine.procedure import Lane, Repair
from pvefleet.engine.state_machine import History
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Reads


def find_leftovers(
    lanes: Sequence[Lane], past: History, observe: Callable[[Reads], ClusterFacts]
) -> dict[str, tuple[Repair, ...]]:
    """Return the repairs by step ID. Poll only if an unfinished step can leave something behind."""
    steps = (part for lane in lanes for step in lane.steps for part in (step, step.undo) if part)
    unfinished = [step for step in steps if step.leftovers and step.id in past.in_progress]
    if not unfinished:
        return {}
    facts = observe(Reads().union(*(step.reads for step in unfinished)))
    found = {step.id: tuple(step.leftovers(facts)) for step in unfinished if step.leftovers}
    return {step: repairs for step, repairs in found.items() if repairs}


def with_leftover_advice(report: RunReport, leftovers: Mapping[str, Sequence[Repair]]) -> RunReport:
    """Return *report* with the repairs first.

    An open run must be aborted first, because its lease blocks changes to its own guests.
    """
    repairs = list(dict.fromkeys(repair for found in leftovers.values() for repair in found))
    if not repairs:
        return report
    if report.state in CLOSED:
        advice = (*(pvefleet_step(repair.note, repair.command).line for repair in repairs), *report.next)
        return replace(report, next=advice, next_command=repairs[0].command)
    advice = tuple(pvefleet_step(f"{repair.note} after you abort the run", repair.command).line for repair in repairs)
    return replace(report, next=(*advice, *report.next), next_command=f"{PROGRAM} run.clean --run {report.id}")
