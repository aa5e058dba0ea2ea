"""Build the ``replication.explain-schedule`` report."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from itertools import takewhile

from pvefleet.core.errors import ExitCode
from pvefleet.features.replication.report import ClockChangeRow, ScheduledRun, ScheduleReport
from pvefleet.features.replication.rows import format_timestamp
from pvefleet.features.replication.schedule import Schedule
from pvefleet.features.replication.schedule_description import describe_schedule, schedule_pitfalls
from pvefleet.features.replication.schedule_parser import WEEKDAYS

_DAY = 86400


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
        clock_changes=tuple(_clock_change(schedule, zone, at) for at in _transitions(zone, now)),
        exit_code=ExitCode.WARNING if pitfalls else ExitCode.OK,
    )


def _run(at: int, zone: tzinfo, now: int) -> ScheduledRun:
    weekday = WEEKDAYS[datetime.fromtimestamp(at, zone).weekday()].capitalize()
    return ScheduledRun(format_timestamp(at, zone), weekday, format_timestamp(at, UTC), at - now)


def _offset(zone: tzinfo, epoch: int) -> timedelta:
    return datetime.fromtimestamp(epoch, zone).utcoffset() or timedelta()


def _transitions(zone: tzinfo, start: int) -> Iterator[int]:
    """Yield the times in the year after *start* at which the UTC offset of *zone* changes."""
    for day in range(start, start + 366 * _DAY, _DAY):
        if _offset(zone, day) != (after := _offset(zone, day + _DAY)):
            yield day + bisect_left(range(day, day + _DAY), True, key=lambda second: _offset(zone, second) == after)


def _clock_change(schedule: Schedule, zone: tzinfo, at: int) -> ClockChangeRow:
    before, previous = _offset(zone, at - 1), _last_before(schedule, zone, at)
    following = schedule.next_after(at - 1 if previous is None else previous, zone)
    unchanged = None if previous is None else schedule.next_after(previous, timezone(before))
    return ClockChangeRow(
        at=format_timestamp(at, zone),
        shift_seconds=int((_offset(zone, at) - before).total_seconds()),
        last_run=None if previous is None else format_timestamp(previous, zone),
        next_run=None if following is None else format_timestamp(following, zone),
        apart_seconds=None if previous is None or following is None else following - previous,
        usual_seconds=None if previous is None or unchanged is None else unchanged - previous,
    )


def _last_before(schedule: Schedule, zone: tzinfo, at: int) -> int | None:
    """Return the last run before *at*, looking back no further than a week."""
    for lookback in (3600, 6 * 3600, _DAY, 7 * _DAY):
        runs = list(takewhile(lambda run: run < at, schedule.runs(at - lookback, zone, 8 * 60)))
        if runs:
            return runs[-1]
    return None
