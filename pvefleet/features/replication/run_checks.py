"""Findings and gates for a requested replication run, based on the job state that its source node records."""

from __future__ import annotations

from collections.abc import Iterator

from parsers.replication_cfg import ReplicationJob
from parsers.replication_state import ReplicationState
from pvefleet.core.finding import Finding
from pvefleet.core.findings.jobs import JOB_CANNOT_RUN_NOW
from pvefleet.core.formatting import span
from pvefleet.core.program import PROGRAM
from pvefleet.engine.transfer_watch import STALL_SECONDS
from pvefleet.features.replication.log_lines import diagnostic_lines, failure_reason
from pvefleet.features.replication.rows import why_job_cannot_run
from pvefleet.model.cluster import Cluster
from pvefleet.model.replicas.jobs import JobPlace, Owner, ReplicationView, effective_target
from pvefleet.model.verdict import MET, Verdict, blocked, unmet

_SCHEDULER_WAIT = 600.0
"""Seconds allowed for the scheduler to start the job. It checks once a minute, but not while another job runs."""
_SLOWDOWN_FACTOR = 10
"""The factor by which a run may take longer than the previous one."""


def run_blocker_findings(view: ReplicationView, job: ReplicationJob, owner: str) -> Iterator[Finding]:
    """Yield a finding if the scheduler would skip *job* even when it is requested explicitly."""
    node = view.owners.get(owner)
    if job.remove_job:
        cause = "the job is being removed"
    elif job.disabled:
        cause = f"the job is disabled; enable it with {PROGRAM} replication.enable {job.id}"
    elif config_problem := why_job_cannot_run(view, job, owner):
        cause = config_problem
    elif node is None or node.states is None:
        cause = f"the replication state of source node {owner} could not be read"
    elif node.quorate is None:
        cause = f"it is unknown whether source node {owner} is quorate"
    elif not node.quorate:
        cause = f"source node {owner} is not quorate"
    elif effective_target(view, job) not in (node.members or ()):
        cause = f"target node {effective_target(view, job)} is offline"
    else:
        return
    yield JOB_CANNOT_RUN_NOW.finding(job.id, f"replication job {job.id} cannot run: {cause}")


def last_run_start(view: ReplicationView, place: JobPlace) -> tuple[int, bool]:
    """Return the start of the job's last run as a Unix timestamp (0 if it never ran), and whether it still runs."""
    owner = view.owners.get(place.owner)
    state = _state(owner, place)
    running = bool(owner and owner.running and place.key in owner.running)
    return (max(state.last_try, state.last_sync), running) if state else (0, False)


def last_failure(view: ReplicationView, place: JobPlace) -> str:
    """Return why the job's last run has failed; empty if it has succeeded or its result is unknown."""
    owner = view.owners.get(place.owner)
    state = _state(owner, place)
    if not (owner and state and state.fail_count):
        return ""
    return failure_reason(state.error or "", diagnostic_lines((owner.logs or {}).get(place.job, ())))


def run_timeout(view: ReplicationView, place: JobPlace) -> float:
    """Return the seconds for which a requested run may make no progress."""
    owner = view.owners.get(place.owner)
    state = _state(owner, place)
    if owner is None or state is None or not state.last_sync:
        return STALL_SECONDS
    return min(STALL_SECONDS, _SCHEDULER_WAIT + _SLOWDOWN_FACTOR * owner.total_duration)


def is_replicating(view: ReplicationView, place: JobPlace) -> bool:
    """Return whether any job of the guest is running. ``pvesr schedule-now`` then fails after a 10 s lock timeout."""
    owner = view.owners.get(place.owner)
    return owner is not None and any(guest == place.guest for guest, _ in owner.running or ())


def earlier_runs_have_ended(cluster: Cluster, *, place: JobPlace, since: int) -> Verdict:
    """Check that no job of the guest is running, or that this job has started again after *since*."""
    owner = cluster.replication.owners.get(place.owner)
    if owner is None or owner.states is None or owner.running is None:
        return unmet(f"the replication state of {place.owner} could not be read")
    state = _state(owner, place)
    starts = [owner.states[key].last_try for key in owner.running if key[0] == place.guest]
    if not starts or (state is not None and state.last_try > since):
        return MET
    return unmet(f"the replication of guest {place.guest} has been running for {_elapsed(owner, min(starts))}")


def _why_not_started(view: ReplicationView, place: JobPlace) -> Verdict:
    """The scheduler starts only the enabled jobs of its node's own guests."""
    node, job = view.node_of(place.guest), view.jobs_by_id.get(place.job)
    if node and node != place.owner:
        return blocked(f"guest {place.guest} is no longer on {place.owner}, which does not run job {place.job} now")
    if view.file is not None and job is None:
        return blocked(f"replication job {place.job} has been removed")
    if job is not None and job.disabled:
        return blocked(f"replication job {place.job} has been disabled")
    return unmet(f"pvescheduler on {place.owner} has not started job {place.job} yet; it checks once a minute")


def run_has_succeeded(cluster: Cluster, *, place: JobPlace, since: int) -> Verdict:
    """Check that a run that started after *since* has succeeded. Fail permanently if that run failed."""
    owner = cluster.replication.owners.get(place.owner)
    if owner is None or owner.states is None:
        return unmet(f"the replication state of {place.owner} could not be read")
    state = _state(owner, place)
    if state is None or state.last_try <= since:
        return _why_not_started(cluster.replication, place)
    if state.last_sync > since:
        return MET
    if owner.running is None:
        return unmet(f"the running replication jobs of {place.owner} could not be read")
    if place.key in owner.running:
        return unmet(f"replication job {place.job} has been running for {_elapsed(owner, state.last_try)}")
    if state.pid is not None:
        # A run removes its PID when it records its result. The next poll shows that result if the run has just ended.
        why = f"replication job {place.job} was interrupted: its process ended without a result"
        return Verdict(False, why, final=True, needs_second_poll=True)
    if not state.fail_count:
        return unmet(f"replication job {place.job} has just ended; waiting for its result")
    why = f"replication job {place.job} failed: {last_failure(cluster.replication, place)}"
    # The state is read before the processes. If the run ends in between, the error is still that of an earlier run.
    return Verdict(False, why, final=True, needs_second_poll=True)


def _elapsed(owner: Owner, started_at: float) -> str:
    """Return the time since *started_at* as text. It is never negative, even if the clock was set back."""
    return span(max(0.0, owner.clock - started_at))


def _state(owner: Owner | None, place: JobPlace) -> ReplicationState | None:
    return owner.states.get(place.key) if owner and owner.states else None
