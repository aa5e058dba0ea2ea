"""Validate a job's new schedule, and report its pitfalls and its next runs in the source node's time zone."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime, tzinfo
from functools import lru_cache

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.findings.jobs import JOB_SCHEDULE
from pvefleet.core.findings.replication import SCHEDULE_MISLEADING
from pvefleet.core.task_call import TaskCall
from pvefleet.features.replication.schedule import Schedule
from pvefleet.features.replication.schedule_description import describe_schedule, schedule_pitfalls, suggest_correction
from pvefleet.features.replication.schedule_parser import ScheduleError, parse
from pvefleet.model.replicas.jobs import ReplicationView

_SHOWN_RUNS = 3


def read_schedule(text: str) -> Schedule:
    """Parse a calendar event as Proxmox VE does. If it is invalid, raise UsageError with a suggested correction."""
    try:
        return parse(text)
    except ScheduleError as error:
        hint = suggest_correction(text) or "for example: */15, hourly, 2:00, 'mon..fri 22:00'"
        raise UsageError(str(error), hint=hint) from error


def validate_schedule(text: str, *, now: int) -> str:
    """Return the calendar event to store in a job. Raise UsageError if it is invalid or has no future runs."""
    schedule = read_schedule(text)
    if schedule.next_after(now, UTC) is None:
        hint = pvefleet_step("test a schedule", TaskCall("replication.explain-schedule SCHEDULE"))
        raise UsageError(f"the schedule {schedule.text!r} has no future runs", hint=hint)
    return schedule.text


def schedule_findings(view: ReplicationView, job: str, node: str, text: str) -> Iterator[Finding]:
    """Yield the pitfalls of a job's schedule *text*, and its next runs on *node*."""
    schedule, owner = parse(text), view.owners.get(node)
    if pitfalls := schedule_pitfalls(schedule):
        message = f"the schedule {text} of replication job {job} may not run when you expect"
        yield SCHEDULE_MISLEADING.finding(job, message, pitfalls, schedule=text)
    zone = owner.zone if owner else None
    if owner is None or (zone is None and not schedule.utc):
        return
    name = "" if schedule.utc or zone is None else f", in the time zone of {node} ({zone.name or 'local time'})"
    runs = _next_runs(schedule, int(owner.clock), UTC if zone is None else zone.zone)
    message = f"replication job {job} runs {describe_schedule(schedule)}{name}"
    yield JOB_SCHEDULE.finding(job, message, [f"next run: {run}" for run in runs], schedule=text)


@lru_cache(maxsize=256)
def _next_runs(schedule: Schedule, now: int, zone: tzinfo) -> tuple[str, ...]:
    display_zone = UTC if schedule.utc else zone
    runs = schedule.runs(now, zone, _SHOWN_RUNS)
    return tuple(datetime.fromtimestamp(run, display_zone).strftime("%a %Y-%m-%d %H:%M") for run in runs)
