"""Findings about runs that hold a lease: in progress, interrupted, or closed but still leased on some node."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.runs import RUN_IN_PROGRESS, RUN_UNFINISHED, STALE_LEASE
from pvefleet.core.fingerprint import ClusterMatch, compare_with_cluster
from pvefleet.core.formatting import span
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.runs.held_run import HeldRun
from pvefleet.model.cluster import Cluster
from pvefleet.model.runs.fired_timers import closing_fix, describe_fired_timers
from pvefleet.model.runs.open_run import abort_after_rescue, abort_step, is_left_over, lost_holders, resume_after_fix

_STOPPED = {"stopped": "stopped midway", "stuck": "failed midway", "paused": "is paused"}
"""The journal states of an open run that no process is executing."""
_MAX_IDLE_SECONDS = 1800.0
"""Seconds for which a live process may journal nothing, because it is waiting with no command running on a node."""
_PROPAGATION_SECONDS = 60.0
"""Seconds that it may take until all nodes have learned that a run has started or ended."""


def run_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield one finding for each run that holds a lease."""
    held: dict[str, dict[str, HeldRun]] = {}
    for name, lease in cluster.leases.items():
        held.setdefault(lease.run, {})[name] = lease
    for run, copies in sorted(held.items()):
        yield _run_finding(cluster, run, copies)


def stopped_runs_by_guest(cluster: Cluster) -> Mapping[str, str]:
    """Return the ID of each stopped run by the VMIDs of its failed steps, which have IDs such as ``rollback/100``."""
    stopped = (copy for copy in cluster.leases.values() if copy.state in _STOPPED)
    return {vmid: copy.run for copy in stopped for step in copy.failed_steps for vmid in step.split("/")[1:2]}


def _run_finding(cluster: Cluster, run: str, copies: Mapping[str, HeldRun]) -> Finding:
    # A node that was isolated in the meantime has an older copy.
    latest = max(copies.values(), key=lambda copy: (copy.at, copy.procedure))
    idle_seconds = min(copy.idle_seconds for copy in copies.values())
    description = f"{latest.procedure or 'a run'} by {latest.owner}"
    evidence = [f"run {run}, started {latest.started}"] if latest.started else [f"run {run}"]
    evidence.append(f"lease held on {', '.join(copies)}; last journal entry {span(max(0.0, idle_seconds))} ago")
    if stale_reason := _stale_reason(cluster, latest, copies) if idle_seconds > _PROPAGATION_SECONDS else "":
        return STALE_LEASE.finding(run, f"stale lease on {', '.join(copies)}: {description} {stale_reason}", evidence)
    if timers := {node: copy.fired_timer for node, copy in copies.items() if copy.fired_timer}:
        decisive, *others = describe_fired_timers(timers)
        # The attempt that missed the deadline is over. A later attempt may be closing the run right now.
        is_taken_over = max(copy.epoch for copy in copies.values()) > max(timer.epoch for timer in timers.values())
        is_active = idle_seconds < _MAX_IDLE_SECONDS and is_taken_over
        if latest.state in _STOPPED or not (is_active or any(copy.has_running_command for copy in copies.values())):
            message = f"{description} is unfinished: {decisive}"
            return RUN_UNFINISHED.finding(run, message, [*evidence, *others], fix=closing_fix(run, timers))
        evidence += [decisive, *others]
    may_be_active = any(copy.has_running_command for copy in copies.values()) or idle_seconds < _MAX_IDLE_SECONDS
    if may_be_active and latest.state not in _STOPPED:
        since = f" (started {latest.started})" if latest.started else ""
        return RUN_IN_PROGRESS.finding(run, f"{description} is in progress{since}", evidence)
    state = _STOPPED.get(latest.state, "is unfinished and appears to have been interrupted")
    finding = RUN_UNFINISHED.finding(run, f"{description} {state}", evidence)
    if latest.rescued_by:
        evidence.append(f"its guests were rescued by run {latest.rescued_by}")
        return RUN_UNFINISHED.finding(run, finding.message, evidence, fix=(abort_after_rescue(run),))
    if lost := lost_holders(cluster, latest):
        resume = pvefleet_step("resume the run", TaskCall("run.resume", run), condition="If all nodes return")
        return finding.with_advice((abort_step(latest, lost), resume))
    if latest.has_failed_again:
        show = pvefleet_step("A step has failed more than once. Show its error", TaskCall("run.show", run))
        return finding.with_advice((show, resume_after_fix(run)))
    return finding


def _stale_reason(cluster: Cluster, known: HeldRun, copies: Mapping[str, HeldRun]) -> str:
    """Return a clause on why the lease is stale, or an empty string if the run may still continue."""
    fingerprints = {node.name: node.fingerprint for node in cluster.responding_nodes if node.name in copies}
    if compare_with_cluster(known.cluster, fingerprints, list(copies)).match is ClusterMatch.ANOTHER:
        return "belongs to another cluster"
    if not known.procedure:
        return "was never started"
    return "has already finished" if is_left_over(cluster, known) else ""
