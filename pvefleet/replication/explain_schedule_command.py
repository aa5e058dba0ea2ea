"""``replication.explain-schedule``: explain a calendar event without contacting any node."""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, tzinfo
from pathlib import Path
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from pvefleet.cluster.replication_report import ScheduleReport
from pvefleet.core.errors import UsageError
from pvefleet.fleet.environment import Environment
from pvefleet.replication.explain_schedule import schedule_report
from pvefleet.replication.job_schedule import read_schedule

_MAX_COUNT = 1000
_LOCAL_ZONE = Path("/etc/localtime")


def explain(environment: Environment, text: str, zone: str, count: str) -> ScheduleReport:
    """Return the meaning and the next runs of the calendar event *text*.

    *zone* is an IANA time zone name, or empty for the local time zone. *count* is the number of runs to show.
    """
    if not text.strip():
        message = "replication.explain-schedule requires a schedule (calendar event)"
        raise UsageError(message, hint="for example: 'mon..fri 22:00', in quotes")
    if not count.isdecimal() or not 1 <= int(count) <= _MAX_COUNT:
        raise UsageError(f"--count must be a number from 1 to {_MAX_COUNT}, not {count!r}")
    schedule = read_schedule(text)
    name, rules = named_zone(zone) if zone else local_zone(environment)
    return schedule_report(
        schedule,
        name,
        rules,
        now=int(environment.clock()),
        count=int(count),
        taken_at=environment.timestamp(),
    )


def named_zone(name: str) -> tuple[str, tzinfo]:
    """Return the name and the rules of an IANA time zone."""
    try:
        return name, ZoneInfo(name)
    except (ZoneInfoNotFoundError, ValueError, OSError) as error:
        raise UsageError(f"unknown time zone {name!r}", hint="for example: --zone Europe/Paris") from error


def local_zone(environment: Environment) -> tuple[str, tzinfo]:
    """Return a label and the rules of the local time zone: from ``TZ``, else from /etc/localtime, else UTC."""
    name = environment.variables.get("TZ", "").lstrip(":")
    if name:
        with suppress(UsageError):
            return f"{name} (this workstation)", named_zone(name)[1]
    try:
        target = str(_LOCAL_ZONE.resolve())
        _, _, name = target.partition("/zoneinfo/")
        with _LOCAL_ZONE.open("rb") as rules:
            return f"{name or 'local'} (this workstation)", ZoneInfo.from_file(rules, key=name or None)
    except (OSError, ValueError):
        return "UTC (this workstation has no time zone set)", UTC
