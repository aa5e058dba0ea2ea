"""The premise of a runbook: the fault that its steps rely on. A run tests it before each step and after each wait."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from pvefleet.features.runbooks.conditions import describes_outage
from pvefleet.features.runbooks.filled import Condition, FilledStep, split_cluster_option

ENDS = "ends"
"""The value of ``premise`` in a step whose own action may end the fault. Later steps have no premise."""
NONE = "none"
"""The value of ``premise`` in the first step that no longer relies on the premise."""

REPORT_TASKS = frozenset(
    {
        *("cluster.certs", "cluster.check", "cluster.compare", "cluster.corosync", "cluster.links", "cluster.logs"),
        *("cluster.nodes", "cluster.preflight", "cluster.qdevice-status", "cluster.status", "guest.backups"),
        *("guest.list", "ha.groups", "ha.rules", "ha.status", "ha.what-if", "node.check-boot", "node.check-db"),
        *("node.evidence", "node.why", "replication.list", "replication.log", "replication.status", "run.list"),
        *("runbook.drill", "snapshot.list", "cluster.changes"),
    }
)
"""The tasks that are known to leave the cluster unchanged."""

_NO_LONGER_APPLIES = "the runbook no longer applies: "
"""Part of the journal format: it starts the reason of a step that was refused because of its premise."""


def lost_premise_reason(unmet: str) -> str:
    """Return the journal's reason for a step whose premise has the *unmet* condition."""
    return f"{_NO_LONGER_APPLIES}{unmet}"


def is_premise_lost(reason: str) -> bool:
    """Check whether :func:`lost_premise_reason` has written the *reason* of a journal entry."""
    return reason.startswith(_NO_LONGER_APPLIES)


def entry_conditions(steps: Sequence[FilledStep]) -> tuple[Condition, ...]:
    """Return the conditions without which a run does not start."""
    return steps[0].before if steps and not (steps[0].when or steps[0].follows) else ()


def with_default_premise(steps: Sequence[FilledStep]) -> tuple[FilledStep, ...]:
    """Return the steps of a runbook that declares no premise, with its entry conditions as the premise.

    Any action may end the fault, so the premise lasts only until the first step that acts. A later step has a premise
    if it requires the same outage again.
    """
    premise = entry_conditions(steps)
    outage = [condition.test for condition in premise if describes_outage(condition)]
    result, has_acted = [], False
    for step in steps:
        own = tuple(condition for condition in step.before if condition.test in outage) if has_acted else premise
        result.append(replace(step, premise=own, ends_premise=bool(own) and _may_end_fault(step)))
        has_acted |= _may_end_fault(step)
    return tuple(result)


def _may_end_fault(step: FilledStep) -> bool:
    """Check whether a step changes something, or waits for a change."""
    if step.human or step.after:
        return True
    if not step.pvefleet:
        return bool(step.native)
    commands = (split_cluster_option(command)[1] for command in step.pvefleet)
    return not all(arguments[0] in REPORT_TASKS or "--plan" in arguments for arguments in commands)
