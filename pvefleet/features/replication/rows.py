"""Build one report row per replication job: its state, replica age, next run and failure reason."""

from __future__ import annotations

from datetime import UTC, datetime, tzinfo

from parsers.replication_cfg import ReplicationJob
from parsers.replication_state import ReplicationState
from pvefleet.features.guests.needs import needs_from_config
from pvefleet.features.replication.log_lines import diagnostic_lines, failure_reason
from pvefleet.features.replication.report import JobRow, JobState, NextRun
from pvefleet.features.replication.schedule import MAX_TIMESTAMP, Schedule
from pvefleet.features.replication.schedule_description import describe_schedule
from pvefleet.features.replication.schedule_parser import ScheduleError, parse
from pvefleet.model.copies.zfs import is_of_earlier_guest
from pvefleet.model.replicas.jobs import Owner, ReplicationView, schedule_of
from pvefleet.model.replicas.volumes import latest_common_snapshot

MAX_GRACE_SECONDS = 12 * 3600.0
"""Upper limit of the one-period grace time before a job is late. A node runs its jobs one at a time, so they queue."""
_RETRY_MINUTES = (5, 10, 15, 30)
"""The scheduler's retry delays after consecutive failures. The last value applies to all further failures."""
_NEVER_TRIED = ReplicationState(0, "", 0, 0, 0, 0, None, None, (), None, None, None)


def job_rows(view: ReplicationView) -> tuple[JobRow, ...]:
    """Return the rows, sorted by source node. If replication.cfg could not be read, build them from the job states."""
    rows = [_row(view, job) for job in view.jobs] if view.file else _rows_from_states(view)
    return tuple(sorted(rows, key=lambda row: (row.source is None, row.source or "")))


def try_parse_schedule(text: str) -> Schedule | None:
    """Return the parsed calendar event, or None if *text* is invalid."""
    try:
        return parse(text)
    except ScheduleError:
        return None


def why_job_cannot_run(view: ReplicationView, job: ReplicationJob, node: str | None) -> str:
    """Return why *job* can never run as configured on *node*, its guest's node; empty if it can run."""
    schedule = try_parse_schedule(schedule_of(job))
    if schedule is None:
        return f"the schedule {schedule_of(job)!r} is invalid"
    if node is not None and job.target == node and job.source in (None, node):
        return "the target is the guest's own node"
    if view.nodes is not None and job.target not in view.nodes:
        return f"the target {job.target} is not a cluster node"
    owner = view.owners.get(node or "")
    if schedule.next_after(int(owner.clock if owner else view.clock), UTC) is None:
        return f"the schedule {schedule.text!r} has no future runs"
    return ""


def _row(view: ReplicationView, job: ReplicationJob) -> JobRow:
    node, kind = view.guests.or_else({}).get(job.guest, (None, None))
    orphan = view.guests.is_read and node is None
    owner = view.owners.get(node) if node else None
    key = (job.guest, job.target)
    state = owner.states.get(key, _NEVER_TRIED) if owner and owner.states is not None else None
    running = key in owner.running if owner and owner.running is not None else None
    schedule = try_parse_schedule(schedule_of(job))
    zone = _zone(owner, schedule)
    config_problem = why_job_cannot_run(view, job, node)
    due, period = _due_time_and_period(state, schedule, zone)
    synced, reporter = _replica_timestamp(view, job, state, owner)
    online = job.target in owner.members if owner and owner.members is not None else None
    job_state = _job_state(
        job, state, orphan=orphan, config_problem=config_problem, late=_is_overdue(owner, state, due, period)
    )
    next_kind, next_time = _next_run(job, job_state, owner, state, schedule, zone)
    failed = state is not None and state.fail_count > 0
    log = diagnostic_lines(owner.logs.get(job.id, ())) if failed and owner and owner.logs else ()
    error = (state.error or "") if state else ""
    display_zone = reporter.zone.zone if reporter and reporter.zone else UTC
    note = f"guest {job.guest} does not exist" if orphan else config_problem or _unread_note(view, node)
    if reporter and reporter is not owner:
        note += f"{'; ' if note else ''}age taken from the snapshots on {reporter.name}"
    return JobRow(
        job=job.id,
        guest=job.guest,
        type=kind,
        name=view.names.get(job.guest, ""),
        source=node,
        target=job.target,
        schedule=schedule_of(job),
        meaning=describe_schedule(schedule) if schedule else "",
        rate=job.rate,
        comment="",
        state=job_state,
        running=running,
        last_sync=format_timestamp(synced, display_zone) if synced else None,
        lag_seconds=reporter.clock - synced if reporter and synced else None,
        period_seconds=period,
        next=next_kind,
        next_run=format_timestamp(next_time, display_zone) if next_time is not None else None,
        duration_seconds=state.duration if state else None,
        fail_count=state.fail_count if state else None,
        error=error,
        reason=failure_reason(error, log) if failed else "",
        log=log,
        target_online=online,
        remove=job.remove_job,
        note=note,
    )


def _replica_timestamp(
    view: ReplicationView, job: ReplicationJob, state: ReplicationState | None, owner: Owner | None
) -> tuple[int | None, Owner | None]:
    """Return the replica's timestamp and the node that reported it: the source, or else the target's snapshots."""
    if state is not None and state.last_sync:
        return state.last_sync, owner
    conf, target = view.configs.get(job.guest), view.owners.get(job.target)
    if conf is None or not view.storages.is_read or target is None or target.replication_snapshots is None:
        return None, owner
    kind = view.guests.or_else({}).get(job.guest, ("", "qemu"))[1]
    guest = needs_from_config(job.guest, kind, conf, view.storages.value)
    held = [target.replication_snapshots.get(disk.dataset, frozenset()) for disk in guest.disks]
    latest = latest_common_snapshot(held)
    if latest is None or is_of_earlier_guest(guest, latest[0], now=target.clock):
        return None, owner
    return latest[0], target


def _unread_note(view: ReplicationView, node: str | None) -> str:
    """Describe what could not be read about a job's source node; empty if nothing is missing."""
    if node is None:
        return "source node unknown: the guest list could not be read"
    if node not in view.owners:
        return f"{node} could not be read" if node in view.listed else f"{node} is not in hosts.toml"
    return f"the replication state of {node} could not be read" if view.owners[node].states is None else ""


def _zone(owner: Owner | None, schedule: Schedule | None) -> tzinfo | None:
    """Return the time zone in which *schedule* is evaluated, or None if it is unknown."""
    if schedule is not None and schedule.utc:
        return UTC
    return owner.zone.zone if owner and owner.zone else None


def _due_time_and_period(
    state: ReplicationState | None, schedule: Schedule | None, zone: tzinfo | None
) -> tuple[int | None, int | None]:
    """Return when the run after the last successful one was due, and the seconds from then until the following run.

    The period is taken from the schedule, because a delayed run would distort it.
    """
    if not state or not state.last_sync or not schedule or not zone:
        return None, None
    due = schedule.next_after(state.last_sync, zone)
    if due is None:
        return None, None
    following = schedule.next_after(due, zone)
    return due, None if following is None else following - due


def _job_state(
    job: ReplicationJob, state: ReplicationState | None, *, orphan: bool, config_problem: str, late: bool
) -> JobState:
    """Return the job's state. If several states apply, the first in the list wins."""
    ranked = (
        (orphan, JobState.ORPHAN),
        (job.remove_job is not None, JobState.REMOVING),
        (job.disabled, JobState.DISABLED),
        (bool(config_problem), JobState.CANNOT_RUN),
        (state is None, JobState.NOT_SEEN),
        (state is not None and state.fail_count > 0, JobState.FAILING),
        (state is not None and not state.last_sync, JobState.NEVER),
        (late, JobState.LATE),
    )
    return next((job_state for applies, job_state in ranked if applies), JobState.OK)


def _is_overdue(owner: Owner | None, state: ReplicationState | None, due: int | None, period: int | None) -> bool:
    """Return whether a run is overdue by more than one period (at most 12 hours) plus the last run's duration."""
    if owner is None or state is None or due is None:
        return False
    grace = MAX_GRACE_SECONDS if period is None else min(float(period), MAX_GRACE_SECONDS)
    return owner.clock > due + grace + (state.duration or 0.0)


def _next_run(
    job: ReplicationJob,
    job_state: JobState,
    owner: Owner | None,
    state: ReplicationState | None,
    schedule: Schedule | None,
    zone: tzinfo | None,
) -> tuple[NextRun, int | None]:
    """Return when the job runs next, calculated the way its node's scheduler does."""
    if job_state in (JobState.ORPHAN, JobState.CANNOT_RUN, JobState.DISABLED):
        return NextRun.NEVER, None
    if owner is None or state is None:
        return NextRun.UNKNOWN, None
    if owner.running and (job.guest, job.target) in owner.running:
        return NextRun.RUNNING, None
    if owner.quorate is False:
        return NextRun.QUORATE, None
    now = int(owner.clock)
    if job.remove_job is not None:
        return NextRun.DUE, now
    if state.fail_count > 0:
        if owner.members is None or job.target not in owner.members:
            return (NextRun.UNKNOWN if owner.members is None else NextRun.TARGET_BACK), None
        failures = min(state.fail_count, len(_RETRY_MINUTES))
        next_time: int | None = state.last_try + 60 * _RETRY_MINUTES[failures - 1]
    elif schedule is None or zone is None:
        return NextRun.UNKNOWN, None
    else:
        next_time = schedule.next_after(state.last_try, zone)
    if next_time is None:
        return NextRun.NEVER, None
    return (NextRun.DUE if next_time <= now else NextRun.AT), next_time


def format_timestamp(epoch: int, zone: tzinfo) -> str:
    """Format a timestamp as ISO 8601 in *zone*, or as ``@SECONDS`` if it is out of range."""
    if abs(epoch) > MAX_TIMESTAMP:
        return f"@{epoch}"
    return datetime.fromtimestamp(epoch, zone).isoformat(timespec="seconds")


def _rows_from_states(view: ReplicationView) -> list[JobRow]:
    """Build rows from the job states when replication.cfg is unreadable. They have replica ages but no schedules."""
    rows = []
    for owner in view.owners.values():
        display_zone = owner.zone.zone if owner.zone else UTC
        for (_, target), state in (owner.states or {}).items():
            failed = state.fail_count > 0
            rows.append(
                JobRow(
                    job="",
                    guest=state.guest,
                    type=None,
                    name=view.names.get(state.guest, ""),
                    source=owner.name,
                    target=target,
                    schedule=None,
                    meaning="",
                    rate=None,
                    comment="",
                    state=JobState.FAILING if failed else JobState.NOT_SEEN,
                    running=(state.guest, target) in owner.running if owner.running is not None else None,
                    last_sync=format_timestamp(state.last_sync, display_zone) if state.last_sync else None,
                    lag_seconds=owner.clock - state.last_sync if state.last_sync else None,
                    period_seconds=None,
                    next=NextRun.UNKNOWN,
                    next_run=None,
                    duration_seconds=state.duration,
                    fail_count=state.fail_count,
                    error=state.error or "",
                    reason=failure_reason(state.error or "", ()) if failed else "",
                    log=(),
                    target_online=target in owner.members if owner.members is not None else None,
                    remove=None,
                    note=f"from the state file on {owner.name}; replication.cfg could not be read",
                )
            )
    return rows
