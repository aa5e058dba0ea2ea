"""Tests for the description of a calendar event, its pitfalls, suggested corrections and clock changes."""

from __future__ import annotations

from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pvefleet.features.replication.explain_schedule import schedule_report
from pvefleet.features.replication.report import ClockChangeRow
from pvefleet.features.replication.schedule_description import (
    describe_schedule,
    effective_values,
    schedule_pitfalls,
    suggest_correction,
)
from pvefleet.features.replication.schedule_parser import ScheduleError, parse

BERLIN = ZoneInfo("Europe/Berlin")
START = int(datetime(2026, 1, 1, tzinfo=UTC).timestamp())


@pytest.mark.parametrize(
    ("text", "description"),
    [
        ("*/15", "every 15 minutes"),
        ("*", "every minute"),
        ("hourly", "every hour on the hour"),
        ("30", "at :30 of every hour"),
        ("0/1:00", "every hour on the hour"),
        ("22:00", "at 22:00 every day"),
        ("mon..fri 22", "at :22 of every hour on Monday to Friday"),
        ("sat,sun 3:30 UTC", "at 03:30 on Saturday and Sunday, in UTC"),
        ("mon..fri 8..17:0/15", "every 15 minutes from 08:00 to 17:45 on Monday to Friday"),
        ("8,20:00", "at 08:00 and 20:00 every day"),
        ("1,2,7,9:0/30", "every 30 minutes of the hours 1, 2, 7 and 9 every day"),
        ("monthly", "at 00:00 on day 1 of every month"),
        ("quarterly", "at 00:00 on day 1 of January, April, July and October"),
        ("2027..2029-6..8-15 6:00", "at 06:00 on day 15 of June to August in 2027 to 2029"),
        ("*/45", "at :45 of every hour"),
        ("12:05:30", "at 12:05 (second 30) every day"),
        ("0-0", "at 00:00 on day that no month has of no month"),
    ],
)
def test_describe_schedule_explains_a_calendar_event_in_plain_english(text: str, description: str) -> None:
    assert describe_schedule(parse(text)) == description


@pytest.mark.parametrize(
    ("text", "pitfall"),
    [
        ("mon..fri 22", "22 means minute 22 of every hour"),
        ("8,20", "8,20 means minute 8,20 of every hour"),
        ("8..17", "for the hour write 8..17:00"),
        ("24:00", "24:00 is read as minute 24 and second 00 of every hour"),
        ("1/24:0", "hours end at 23"),
        ("*/45", "the job runs at 45, and skips 0"),
        ("*/9:0", "*/9:00 does not divide 24 hours evenly: the job runs at 9 and 18, and skips 0"),
        ("*/5-1 0:0", "skips 1"),
        ("*-*/7 0:0", "skips 1"),
        ("0/59", "the last interval is shorter than the others"),
        ("22/2:0", "matches only 22: a repetition does not wrap around"),
        ("5/0:30", "5/0 matches only 5"),
        ("*", "every minute"),
        ("2019-03-12", ""),
        ("*-02-30", "does not exist, so the job never runs"),
        ("12:05:30", "the scheduler checks only once a minute"),
        ("8-17 00:00", "8-17 is read as a date (day 17 of August); for hours write 8..17:00"),
        ("*-31 2:00", "the job does not run in months that do not have this day"),
    ],
)
def test_schedule_pitfalls_explains_misleading_calendar_events(text: str, pitfall: str) -> None:
    assert pitfall in " / ".join(schedule_pitfalls(parse(text)))


@pytest.mark.parametrize(
    "text",
    ["*/15", "0", "30", "22:00", "mon..fri 8..17:0/15", "hourly", "monthly", "12-25 8:00", "0/2:30", "sun 3:00 UTC"],
)
def test_an_ordinary_calendar_event_has_no_pitfalls(text: str) -> None:
    assert schedule_pitfalls(parse(text)) == ()


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ("*/60", "*:00 or hourly"),
        ("*/00", "*:00 or hourly"),
        ("@hourly", "hourly"),
        ("Daily", "daily"),
        ("15min", "*/15"),
        ("every 2 hours", "0/2:00"),
        ("every hour", "*:00"),
        ("every 90 minutes", "*:00"),
        ("2 days", ""),
        ("every day", "daily"),
        ("0 2 * * *", "cron"),
        ("mon-fri 8:00", "mon..fri"),
        ("mon, tue 8:00", "do not put spaces"),
        ("02:00 Europe/Paris", "time zone"),
        ("3:00 mon", "put the days before"),
        ("*/5,30", "cannot be part of a list"),
        ("gibberish", ""),
    ],
)
def test_a_correction_is_suggested_for_common_schedule_mistakes(text: str, hint: str) -> None:
    with pytest.raises(ScheduleError):
        parse(text)
    assert hint in suggest_correction(text)
    assert hint or not suggest_correction(text)


def test_suggested_schedule_corrections_are_valid_calendar_events() -> None:
    for text in ("*:00", "hourly", "0/2:00", "*/15", "mon..fri", "mon,tue 8:00", "mon 3:00", "2:00", "daily"):
        assert parse(text).next_after(START, BERLIN)


@pytest.mark.slow
@settings(max_examples=200, deadline=None)
@given(
    start=st.integers(0, 59),
    step=st.integers(0, 59),
    more=st.lists(st.integers(0, 59), max_size=2),
    open_=st.booleans(),
)
def test_the_described_minutes_of_a_schedule_match_its_computed_runs(
    start: int, step: int, more: list[int], open_: bool
) -> None:
    first = f"{start}/{step}" if open_ else f"{start}..59/{step}"
    schedule = parse(",".join([first, *map(str, more)]))
    runs = list(schedule.runs(START, UTC, 200))
    settled = {run // 60 % 60 for run in runs if run >= START + 2 * 3600}
    assert settled == set(effective_values(schedule.minute, 0, 59))


def clock_changes(text: str, zone: ZoneInfo) -> tuple[ClockChangeRow, ...]:
    return schedule_report(parse(text), zone.key, zone, now=START, count=1, taken_at="").clock_changes


def test_a_daylight_saving_change_is_reported_with_the_runs_before_and_after_it() -> None:
    spring, autumn = clock_changes("2:30", BERLIN)

    assert (spring.at, spring.shift_seconds) == ("2026-03-29T03:00:00+02:00", 3600)
    assert (spring.last_run, spring.next_run) == ("2026-03-28T02:30:00+01:00", "2026-03-30T02:30:00+02:00")
    assert (spring.apart_seconds, spring.usual_seconds) == (47 * 3600, 24 * 3600)
    assert (autumn.at, autumn.shift_seconds) == ("2026-10-25T02:00:00+01:00", -3600)

    _, autumn = clock_changes("*/15", BERLIN)
    assert (autumn.apart_seconds, autumn.usual_seconds) == (75 * 60, 15 * 60)


def test_no_clock_changes_are_reported_for_utc_or_a_zone_without_daylight_saving() -> None:
    assert clock_changes("2:30 UTC", BERLIN) == ()
    assert clock_changes("2:30", ZoneInfo("Asia/Kolkata")) == ()


def test_an_expired_schedule_has_no_runs_around_a_daylight_saving_change() -> None:
    change = clock_changes("2019-03-12", BERLIN)[0]
    assert (change.last_run, change.next_run, change.usual_seconds) == (None, None, None)
