"""Changes of this tool that hold the cluster: under way, broken off, or left on a node that missed their end."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from pvefleet.core.finding import Finding
from pvefleet.core.fingerprint import Whose, judge
from pvefleet.core.formatting import span
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.held_run import HeldRun
from pvefleet.findings.runs import CHANGE_AT_WORK, CHANGE_NOT_OVER, LEASE_LEFT

_STOPPED = {"stopped": "stopped midway", "stuck": "failed midway", "paused": "is paused"}
"""The journal's last word on a run that no process works on."""
_QUIET = 1800.0
"""Seconds for which a process may write nothing: it waits, where no command of it runs on a node."""
_BETWEEN = 60.0
"""Seconds in which the nodes are told one after another that a run begins or ends."""


def run_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield one finding for each change that holds a node's lease. *facts* hold RUNS, else there is nothing to say."""
    held: dict[str, dict[str, HeldRun]] = {}
    for node in facts.responding_nodes:
        one = node.held_run.value if node.held_run else None
        if one is not None:
            held.setdefault(one.run, {})[node.name] = one
    for run, copies in sorted(held.items()):
        yield _judged(facts, run, copies)


def _judged(facts: ClusterFacts, run: str, copies: Mapping[str, HeldRun]) -> Finding:
    # A node that was cut off meanwhile knows less.
    known = max(copies.values(), key=lambda one: (one.at, one.procedure))
    quiet = min(one.quiet for one in copies.values())
    what = f"{known.procedure or 'a run'} by {known.owner}"
    evidence = [f"run {run}, started {known.started}"] if known.started else [f"run {run}"]
    evidence.append(f"lease held on {', '.join(copies)}; last journal entry {span(max(0.0, quiet))} ago")
    if left := _left(facts, known, copies) if quiet > _BETWEEN else "":
        return LEASE_LEFT.finding(run, f"stale lease on {', '.join(copies)}: {what} {left}", evidence)
    if known.state in _STOPPED:
        return CHANGE_NOT_OVER.finding(run, f"{what} {_STOPPED[known.state]}", evidence)
    if any(one.acts for one in copies.values()) or quiet < _QUIET:
        since = f" (started {known.started})" if known.started else ""
        return CHANGE_AT_WORK.finding(run, f"{what} is in progress{since}", evidence)
    return CHANGE_NOT_OVER.finding(run, f"{what} is unfinished and appears to have been interrupted", evidence)


def _left(facts: ClusterFacts, known: HeldRun, copies: Mapping[str, HeldRun]) -> str:
    """Return why nobody needs the lease any more, a clause; empty where the run may go on."""
    said = {node.name: node.fingerprint for node in facts.responding_nodes if node.name in copies}
    if judge(known.cluster, said, list(copies)).whose is Whose.ANOTHER:
        return "belongs to another cluster"
    if not known.procedure:
        return "was never started"
    asked = {node.name for node in facts.responding_nodes if node.held_run and node.held_run.problem is None}
    # All that take part hold the lease until the end, and give it up together.
    return "has already finished" if asked.intersection(known.nodes) - copies.keys() else ""
