"""Detached native commands as procedures see them: does one still run, and has it failed?"""

from __future__ import annotations

from pvefleet.cluster.verdict import MET, Verdict, failed_permanently, unmet
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.detached import DetachedTask


def task_on(facts: ClusterFacts, *, node: str, task: str) -> DetachedTask | None:
    """Return a task of a node; None where it was never started there, or the node was not read."""
    return next((one for one in _tasks(facts, node) or () if one.name == task), None)


def _tasks(facts: ClusterFacts, node: str) -> tuple[DetachedTask, ...] | None:
    seen = next((one.detached for one in facts.nodes if one.name == node), None)
    return seen.value if seen else None


def idle(facts: ClusterFacts, *, node: str, task: str) -> Verdict:
    """Is it known that the task does not run?"""
    if _tasks(facts, node) is None:
        return unmet(f"the background tasks on {node} could not be read")
    found = task_on(facts, node=node, task=task)
    return unmet(f"an earlier attempt is still running on {node}: {found.said}") if found and found.runs else MET


def not_failed(facts: ClusterFacts, *, node: str, task: str) -> Verdict:
    """Has the task ended well? While it runs, what it says; where it has failed, waiting is no use."""
    found = task_on(facts, node=node, task=task)
    if found is None:
        return unmet(f"the state of background task {task} on {node} is unknown")
    if found.runs:
        return unmet(f"{node}: {found.said or 'the task is running, with no output yet'}")
    return failed_permanently(f"{node}: {found.failure}") if found.failure else MET


def none_left(facts: ClusterFacts, *, node: str, task: str) -> Verdict:
    """Is nothing left of one of many tasks? One that has ended well leaves nothing, one that failed says why."""
    if _tasks(facts, node) is None:
        return unmet(f"the background tasks on {node} could not be read")
    found = task_on(facts, node=node, task=task)
    if found is None:
        return MET
    return failed_permanently(found.failure) if found.failure else unmet(found.said or f"the task is queued on {node}")
