"""A run of a replication job that was asked for: can it begin, has it ended, and how. By the state its node keeps."""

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
"""Seconds for the scheduler's next passes: one a minute, and none while another job runs."""
_SLOWER = 10
"""A run may take so many times longer than the last one."""


def would_not_run(view: ReplicationView, job: ReplicationJob, owner: str) -> Iterator[Finding]:
    """Yield why the scheduler would pass over a job, however it is asked."""
    node = view.owners.get(owner)
    if job.remove_job:
        because = "the job is being removed"
    elif job.disabled:
        because = f"the job is disabled; enable it with {PROGRAM} replication.enable {job.id}"
    elif stuck := cannot_run(view, job, owner):
        because = stuck
    elif node is None or node.states is None:
        because = f"the replication state of source node {owner} could not be read"
    elif node.quorate is None:
        because = f"it is unknown whether source node {owner} is quorate"
    elif not node.quorate:
        because = f"source node {owner} is not quorate"
    elif copies_to(view, job) not in (node.members or ()):
        because = f"target node {copies_to(view, job)} is offline"
    else:
        return
    yield JOB_WOULD_NOT_RUN.finding(job.id, f"replication job {job.id} cannot run: {because}")


def last_begun(view: ReplicationView, place: JobPlace) -> tuple[int, bool]:
    """Return when the job's last run began, in seconds since the epoch, and whether it still goes on; 0 without one."""
    owner = view.owners.get(place.owner)
    state = _state(owner, place)
    running = bool(owner and owner.running and place.key in owner.running)
    return (max(state.last_try, state.last_sync), running) if state else (0, False)


def patience(view: ReplicationView, place: JobPlace) -> float:
    """Return how many seconds a run may take until it has succeeded. The first one sends everything."""
    owner = view.owners.get(place.owner)
    state = _state(owner, place)
    if owner is None or state is None or not state.last_sync:
        return _DAY
    return _PASSES + _SLOWER * sum(one.duration or 0.0 for one in (owner.states or {}).values())


def has_ended(facts: ClusterFacts, *, place: JobPlace, begun: int) -> Verdict:
    """Is the run that began then over, whatever came of it?"""
    owner = _owner(facts, place)
    if owner is None or owner.states is None or owner.running is None:
        return unmet(f"the replication state of {place.owner} could not be read")
    state = _state(owner, place)
    if state is None or state.last_try != begun or place.key not in owner.running:
        return MET
    return unmet(f"replication job {place.job} has been running for {_since(owner, begun)}")


def has_copied(facts: ClusterFacts, *, place: JobPlace, since: int) -> Verdict:
    """Has a run succeeded that began later than *since*? One that has failed ends the waiting."""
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
    """Return for how long something has run: a clock that was set back may be behind its beginning."""
    return span(max(0.0, owner.clock - begun))


def _owner(facts: ClusterFacts, place: JobPlace) -> Owner | None:
    return view(facts).owners.get(place.owner)


def _state(owner: Owner | None, place: JobPlace) -> ReplicationState | None:
    return owner.states.get(place.key) if owner and owner.states else None
