"""Checks on detached tasks, for use in steps: whether a task is still running, and whether it has failed."""

from __future__ import annotations

from pvefleet.core.failure_reason import specific_reason
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.runs.detached import TASKS, DetachedTask
from pvefleet.model.verdict import MET, Verdict, failed_permanently, unmet


def task_on(facts: ClusterFacts, *, node: str, task: str) -> DetachedTask | None:
    """Return a task on *node*, or None if it was never started there or the node could not be read."""
    return next((candidate for candidate in facts.node(node)[TASKS].or_else(()) if candidate.name == task), None)


def is_not_running(facts: ClusterFacts, *, node: str, task: str) -> Verdict:
    """Check that the task is known not to be running."""
    if not facts.node(node)[TASKS].is_read:
        return unmet(f"the background tasks on {node} could not be read")
    found = task_on(facts, node=node, task=task)
    return (
        unmet(f"an earlier attempt is still running on {node}: {found.last_line}") if found and found.running else MET
    )


def not_failed(facts: ClusterFacts, *, node: str, task: str) -> Verdict:
    """Check that the task has succeeded. A running task's output is the reason; a failure is final."""
    found = task_on(facts, node=node, task=task)
    if found is None:
        return unmet(f"the state of background task {task} on {node} is unknown")
    if found.running:
        return unmet(f"{node}: {found.last_line or 'the task is running, with no output yet'}")
    return failed_permanently(f"{node}: {_reason(found)}") if found.failure else MET


def queued_task_succeeded(facts: ClusterFacts, *, node: str, task: str) -> Verdict:
    """Check that a queued task has left no record, which means success. A failed task's record gives the reason."""
    if not facts.node(node)[TASKS].is_read:
        return unmet(f"the background tasks on {node} could not be read")
    found = task_on(facts, node=node, task=task)
    if found is None:
        return MET
    if found.failure:
        return failed_permanently(_reason(found))
    return unmet(found.last_line or f"the task is queued on {node}")


def _reason(task: DetachedTask) -> str:
    return specific_reason(task.failure, task.failure_line or task.status or "", task.last_lines)
