"""Build the ``replication.explain-schedule`` report."""

from __future__ import annotations

from datetime import UTC, datetime, tzinfo

from pvefleet.core.errors import ExitCode
from pvefleet.features.replication.report import ClockChangeRow, ScheduledRun, ScheduleReport
from pvefleet.features.replication.rows import format_timestamp
from pvefleet.features.replication.schedule import Schedule
from pvefleet.features.replication.schedule_description import (
    ClockChange,
    clock_changes,
    describe_schedule,
    schedule_pitfalls,
)
from pvefleet.features.replication.schedule_parser import WEEKDAYS


def schedule_report(
    schedule: Schedule, zone_name: str, zone: tzinfo, *, now: int, count: int, taken_at: str
) -> ScheduleReport:
    """Return a calendar event's meaning, next runs and pitfalls, and the clock changes of the next year."""
    if schedule.utc:
        zone_name, zone = "UTC (set by the schedule)", UTC
    pitfalls = schedule_pitfalls(schedule)
    return ScheduleReport(
        schedule=schedule.text,
        zone=zone_name,
        taken_at=taken_at,
        meaning=describe_schedule(schedule),
        traps=pitfalls,
        runs=tuple(_run(run_time, zone, now) for run_time in schedule.runs(now, zone, count)),
        clock_changes=tuple(_change(change, zone) for change in clock_changes(schedule, zone, now)),
        exit_code=ExitCode.WARNING if pitfalls else ExitCode.OK,
    )


def _run(at: int, zone: tzinfo, now: int) -> ScheduledRun:
    weekday = WEEKDAYS[datetime.fromtimestamp(at, zone).weekday()].capitalize()
    return ScheduledRun(format_timestamp(at, zone), weekday, format_timestamp(at, UTC), at - now)


def _change(change: ClockChange, zone: tzinfo) -> ClockChangeRow:
    gap = None
    if change.last_run is not None and change.next_run is not None:
        gap = change.next_run - change.last_run
    return ClockChangeRow(
        at=format_timestamp(change.at, zone),
        shift_seconds=change.after - change.before,
        last_run=None if change.last_run is None else format_timestamp(change.last_run, zone),
        next_run=None if change.next_run is None else format_timestamp(change.next_run, zone),
        apart_seconds=gap,
        usual_seconds=change.usual_seconds,
    )
