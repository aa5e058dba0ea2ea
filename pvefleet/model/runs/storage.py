"""Nodes that cannot store the lease and the journal of a run, and on which therefore no step can act."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.core.advice import Fix
from pvefleet.core.finding import Finding
from pvefleet.core.findings.pmxcfs import PMXCFS_REJECTS_WRITES
from pvefleet.core.findings.storage import DISK_FULL, ROOT_READ_ONLY
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.pve.database_error import DATABASE_ERROR
from pvefleet.facts.runs.held_run import FOLDER
from pvefleet.facts.runs.storage import RUN_STORAGE, RunStorage


def run_storage_problem(facts: ClusterFacts, node: str) -> str:
    """Return why *node* cannot store a run; empty if no problem is known. Taking the lease is the final test."""
    state = facts.node(node)[RUN_STORAGE].or_none
    return "" if state in (None, RunStorage.WRITABLE) else f"the file system of {FOLDER} on {node} {state}"


def run_storage_finding(facts: ClusterFacts, node: str, consequence: str) -> Finding | None:
    """Return the finding for a node that cannot store a run, or None. *consequence* ends its message."""
    problem = run_storage_problem(facts, node)
    kind = ROOT_READ_ONLY if facts.node(node)[RUN_STORAGE].or_none is RunStorage.READ_ONLY else DISK_FULL
    return kind.finding(node, f"{problem}, {consequence}") if problem else None


def write_problem(facts: ClusterFacts, node: str) -> str:
    """Return why *node* cannot write to its root disk or to /etc/pve; empty if no problem is known."""
    rejects_writes = f"pmxcfs on {node} rejects all writes" if facts.node(node)[DATABASE_ERROR].or_none else ""
    return run_storage_problem(facts, node) or rejects_writes


def write_problem_fix(facts: ClusterFacts, node: str) -> Fix:
    """Return the fix for the :func:`write_problem` of *node*; no steps if there is no such problem."""
    if finding := run_storage_finding(facts, node, ""):
        return finding.advice
    return PMXCFS_REJECTS_WRITES.finding(node, "").advice if write_problem(facts, node) else ()


def prefer_writable(facts: ClusterFacts, nodes: Sequence[str]) -> tuple[str, ...]:
    """Return those of *nodes* that can write, or all of them if none can."""
    return tuple(node for node in nodes if not write_problem(facts, node)) or tuple(nodes)
