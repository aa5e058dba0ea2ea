"""Decide which nodes a run can do without if their disk is full or read-only. No I/O.

A rescue leaves out such a node if it runs no command and receives no guest. The node is still asked for the lease, so
that a run which holds the lease there blocks the rescue. Any other change needs all nodes: a node that cannot write
may lose corosync or pmxcfs at the next change of the membership, and cannot make a backup.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from pvefleet.core.errors import NodeUnfit
from pvefleet.core.finding import Finding
from pvefleet.core.findings.storage import DISK_FULL, ROOT_READ_ONLY
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import GuestMove, PlanReport
from pvefleet.engine.steps import Step, commands_of
from pvefleet.model.cluster import Cluster
from pvefleet.model.runs.storage import run_storage_finding

_REQUIRED = "so the node cannot store the lease and the journal of this run"
_LEFT_OUT = "so this run leaves the node out; no step acts there"


def is_rescue(procedure: Procedure[Any], premise: Any) -> bool:
    """Check whether *procedure* may run without the nodes on which no step acts."""
    return procedure.traits.is_rescue or bool(procedure.rescued_guests(premise))


def acting_nodes(steps: Iterable[Step]) -> frozenset[str]:
    """Return the nodes that run the commands of *steps*."""
    return frozenset(command.node for step in steps for command in commands_of(step))


def uninvolved_nodes(nodes: frozenset[str], planned: Iterable[Step], moves: Iterable[GuestMove]) -> frozenset[str]:
    """Return those of *nodes* that run no command of the *planned* steps and receive no guest. Never return all.

    If a cleanup step finds work on a node that was left out, the scheduler takes the lease there or refuses the step.
    """
    involved = acting_nodes(planned) | {move.target for move in moves}
    return nodes - involved if nodes & involved else frozenset()


def blocking_findings(cluster: Cluster, required: Iterable[str]) -> tuple[Finding, ...]:
    """Return a finding for each of the *required* nodes that cannot store a run."""
    return _findings(cluster, required, _REQUIRED)


def left_out_findings(cluster: Cluster, optional: Iterable[str]) -> tuple[Finding, ...]:
    """Return a finding for each of the *optional* nodes that cannot store a run."""
    return _findings(cluster, optional, _LEFT_OUT)


def _findings(cluster: Cluster, nodes: Iterable[str], consequence: str) -> tuple[Finding, ...]:
    return tuple(filter(None, (run_storage_finding(cluster, node, consequence) for node in sorted(nodes))))


def require_writable(cluster: Cluster, required: Iterable[str]) -> None:
    """Raise NodeUnfit if one of the *required* nodes cannot store a run."""
    if findings := blocking_findings(cluster, required):
        raise _unfit(findings[0])


def raise_if_only_blocker(report: PlanReport) -> None:
    """Raise NodeUnfit if only unwritable nodes block the plan, so that a scheduled change skips them.

    With other refusals, the nodes stay in the plan: without them, it might not show a split brain.
    """
    unwritable = [finding for finding in report.blocking_findings if finding.code in (DISK_FULL, ROOT_READ_ONLY)]
    if unwritable and {f"{finding.code}:{finding.subject}" for finding in unwritable} == set(report.refusals):
        raise _unfit(unwritable[0])


def _unfit(finding: Finding) -> NodeUnfit:
    return NodeUnfit(finding.subject, f"{finding.message} ({finding.code})", hint=finding.advice)
