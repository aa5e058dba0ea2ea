"""Findings and gates for a requested replication run, based on the job state that its source node records."""

from __future__ import annotations

from collections.abc import Iterator

from parsers.replication_cfg import ReplicationJob
from parsers.replication_state import ReplicationState
from pvefleet.cluster.verdict import MET, Verdict, failed_permanently, unmet
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import span
from pvefleet.core.program import PROGRAM
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.jobs import JOB_WOULD_NOT_RUN
from pvefleet.guests.replication_jobs import copies_to
from pvefleet.guests.replication_view import JobPlace, Owner, ReplicationView
from pvefleet.guests.snapshot_disks import view
from pvefleet.replication.replication_log import reason, why
from pvefleet.replication.replication_rows import cannot_run

_DAY = 86400.0
_PASSES = 600.0
"""Seconds allowed for the scheduler to start the job. It checks once a minute, but not while another job runs."""
_SLOWER = 10
"""The factor by which a run may take longer than the previous one."""


def would_not_run(view: ReplicationView, job: ReplicationJob, owner: str) -> Iterator[Finding]:
    """Yield a finding if the scheduler would skip *job* even when it is requested explicitly."""
    node = view.owners.get(owner)
    if job.remove_job:
        cause = "the job is being removed"
    elif job.disabled:
        cause = f"the job is disabled; enable it with {PROGRAM} replication.enable {job.id}"
    elif config_problem := cannot_run(view, job, owner):
        cause = config_problem
    elif node is None or node.states is None:
        cause = f"the replication state of source node {owner} could not be read"
    elif node.quorate is None:
        cause = f"it is unknown whether source node {owner} is quorate"
    elif not node.quorate:
        cause = f"source node {owner} is not quorate"
    elif copies_to(view, job) not in (node.members or ()):
        cause = f"target node {copies_to(view, job)} is offline"
    else:
        return
    yield JOB_WOULD_NOT_RUN.finding(job.id, f"replication job {job.id} cannot run: {cause}")


def last_begun(view: ReplicationView, place: JobPlace) -> tuple[int, bool]:
    """Return the start of the job's last run as a Unix timestamp (0 if it never ran), and whether it still runs."""
    owner = view.owners.get(place.owner)
    state = _state(owner, place)
    running = bool(owner and owner.running and place.key in owner.running)
    return (max(state.last_try, state.last_sync), running) if state else (0, False)


def patience(view: ReplicationView, place: JobPlace) -> float:
    """Return the timeout in seconds for a successful run. The first run gets longer because it sends all data."""
    owner = view.owners.get(place.owner)
    state = _state(owner, place)
    if owner is None or state is None or not state.last_sync:
        return _DAY
    return _PASSES + _SLOWER * sum(job_state.duration or 0.0 for job_state in (owner.states or {}).values())


def has_ended(facts: ClusterFacts, *, place: JobPlace, begun: int) -> Verdict:
    """Check that the run that started at *begun* has ended, whether or not it succeeded."""
    owner = _owner(facts, place)
    if owner is None or owner.states is None or owner.running is None:
        return unmet(f"the replication state of {place.owner} could not be read")
    state = _state(owner, place)
    if state is None or state.last_try != begun or place.key not in owner.running:
        return MET
    return unmet(f"replication job {place.job} has been running for {_since(owner, begun)}")


def has_copied(facts: ClusterFacts, *, place: JobPlace, since: int) -> Verdict:
    """Check that a run that started after *since* has succeeded. Fail permanently if that run failed."""
    owner = _owner(facts, place)
    if owner is None or owner.states is None:
        return unmet(f"the replication state of {place.owner} could not be read")
    state = _state(owner, place)
    if state is None or state.last_try <= since:
        return unmet(f"pvescheduler on {place.owner} has not started job {place.job} yet; it checks once a minute")
    if state.last_sync > since:
        return MET
    if owner.running and place.key in owner.running:
        return unmet(f"replication job {place.job} has been running for {_since(owner, state.last_try)}")
    if not state.fail_count:
        return unmet(f"replication job {place.job} has just ended; waiting for its result")
    log = why((owner.logs or {}).get(place.job, ()))
    return failed_permanently(f"replication job {place.job} failed: {reason(state.error or '', log)}")


def _since(owner: Owner, begun: float) -> str:
    """Return the time since *begun* as text. It is never negative, even if the clock was set back."""
    return span(max(0.0, owner.clock - begun))


def _owner(facts: ClusterFacts, place: JobPlace) -> Owner | None:
    return view(facts).owners.get(place.owner)


def _state(owner: Owner | None, place: JobPlace) -> ReplicationState | None:
    return owner.states.get(place.key) if owner and owner.states else None
