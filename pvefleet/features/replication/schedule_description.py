"""Describe a calendar event in plain English, detect its pitfalls, and suggest corrections for invalid events."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from datetime import UTC
from functools import lru_cache

from pvefleet.features.replication.schedule import Field, Schedule
from pvefleet.features.replication.schedule_parser import WEEKDAYS

MONTHS = (
    *("January", "February", "March", "April", "May", "June"),
    *("July", "August", "September", "October", "November", "December"),
)
_MAX_LISTED_TIMES = 6


@lru_cache(maxsize=1024)
def describe_schedule(schedule: Schedule) -> str:
    """Describe when the event occurs, in one sentence without a final period."""
    phrases = [_describe_time(schedule)]
    if schedule.weekdays:
        phrases.append("on " + _describe_ranges([WEEKDAYS[day].capitalize() for day in range(7)], schedule.weekdays))
    phrases += _describe_date(schedule)
    if len(phrases) == 1 and len(effective_values(schedule.hour, 0, 23)) < 24:
        phrases.append("every day")
    return " ".join(phrases) + (", in UTC" if schedule.utc else "")


def effective_values(field: Field, low: int, high: int) -> tuple[int, ...]:
    """Return the values from *low* to *high* at which the Proxmox VE scheduler actually runs the event.

    These are the values that *field* allows, unless it has an open-ended repetition that does not divide the unit
    evenly. The scheduler then overflows into the middle of the next larger unit and skips the values before that point.
    """
    values: set[int] = set()
    value = low
    for unit in range(3):
        while value <= high:
            if field.matches(value):
                if unit:
                    values.add(value)
                value += 1
            else:
                following = field.after(value)
                value = high + 1 if following is None else following
        value -= high + 1 - low
    return tuple(sorted(values))


def _describe_time(schedule: Schedule) -> str:
    seconds = effective_values(schedule.second, 0, 59)
    if seconds == (0,):
        return _describe_minutes(schedule)
    exact = "every second" if len(seconds) == 60 else f"second {_join([str(second) for second in seconds])}"
    return f"{_describe_minutes(schedule)} ({exact})"


def _describe_minutes(schedule: Schedule) -> str:
    hours, minutes = effective_values(schedule.hour, 0, 23), effective_values(schedule.minute, 0, 59)
    if len(hours) * len(minutes) <= _MAX_LISTED_TIMES:
        return "at " + _join([f"{hour:02}:{minute:02}" for hour in hours for minute in minutes])
    pace = _describe_interval(minutes)
    when = pace or f"at {_join([f':{minute:02}' for minute in minutes])}"
    if len(hours) == 24:
        return pace or f"{when} of every hour"
    if pace and len(hours) > 2 and hours == tuple(range(hours[0], hours[-1] + 1)):
        return f"{pace} from {hours[0]:02}:{minutes[0]:02} to {hours[-1]:02}:{minutes[-1]:02}"
    named = _describe_ranges([str(hour) for hour in range(24)], frozenset(hours))
    return f"{when} of the hours {named}"


def _describe_interval(minutes: Sequence[int]) -> str:
    """Describe *minutes* as a regular interval that starts on the hour; empty if they do not form one."""
    if len(minutes) == 60:
        return "every minute"
    if minutes and minutes[0] == 0 and 60 % len(minutes) == 0:
        step = 60 // len(minutes)
        if tuple(minutes) == tuple(range(0, 60, step)):
            return "every hour on the hour" if step == 60 else f"every {step} minutes"
    return ""


def _describe_date(schedule: Schedule) -> Iterator[str]:
    months = effective_values(schedule.month, 1, 12)
    if not schedule.day.matches_all:
        days = schedule.day.values(1, 31)
        yield "on day " + (
            _describe_ranges([str(day) for day in range(32)], frozenset(days)) if days else "that no month has"
        )
    if not schedule.month.matches_all:
        yield "of " + (_describe_ranges(["", *MONTHS], frozenset(months)) if months else "no month")
    elif not schedule.day.matches_all:
        yield "of every month"
    if not schedule.year.matches_all:
        yield f"in {schedule.year.text.replace('..', ' to ')}"


def _join(words: Sequence[str]) -> str:
    return words[0] if len(words) == 1 else f"{', '.join(words[:-1])} and {words[-1]}" if words else "no time"


def _describe_ranges(names: Sequence[str], chosen: frozenset[int]) -> str:
    """List the names of the *chosen* indexes, with consecutive ones as a range: ``Monday to Friday``."""
    spans: list[list[int]] = []
    for index in sorted(chosen):
        if spans and spans[-1][-1] == index - 1:
            spans[-1].append(index)
        else:
            spans.append([index])
    phrases: list[str] = []
    for span in spans:
        phrases += [f"{names[span[0]]} to {names[span[-1]]}"] if len(span) > 2 else [names[index] for index in span]
    return _join(phrases)


@lru_cache(maxsize=1024)
def schedule_pitfalls(schedule: Schedule) -> tuple[str, ...]:
    """Return the ways in which the event may behave unexpectedly, each as a sentence without a final period."""
    return tuple(_pitfalls(schedule))


def never_occurs(schedule: Schedule) -> bool:
    """Return whether the schedule matches no time in any year, as with February 30."""
    return schedule.year.matches_all and schedule.next_after(_REFERENCE_TIME, UTC) is None


def _pitfalls(schedule: Schedule) -> Iterator[str]:
    if never_occurs(schedule):
        yield "this date or time does not exist, so the job never runs"
        return
    if schedule.keyword:
        return
    if schedule.misread_hour:
        minute, second = schedule.minute.text, schedule.second.text
        yield f"hours end at 23: {minute}:{second} is read as minute {minute} and second {second} of every hour"
    elif (
        schedule.has_time
        and schedule.hour.matches_all
        and not schedule.hour.text
        and _looks_like_hours(schedule.minute)
    ):
        number = schedule.minute.text
        yield f"without a colon, {number} means minute {number} of every hour; for the hour write {number}:00"
    yield from _repetition_pitfalls(schedule)
    if schedule.has_time and effective_values(schedule.second, 0, 59) != (0,) and not schedule.misread_hour:
        yield "seconds have little effect, because the scheduler checks only once a minute"
    if schedule.has_time and len(effective_values(schedule.minute, 0, 59)) == 60 and schedule.second.values(0, 59):
        yield "the job runs every minute, and each run freezes the file systems of a VM with a guest agent"
    date = _PLAIN_DATE.fullmatch(f"{schedule.month.text}-{schedule.day.text}") if schedule.has_date else None
    if date and schedule.year.matches_all and not schedule.year.text and int(date[1]) < int(date[2]) < 24:
        month = MONTHS[int(date[1]) - 1] if 1 <= int(date[1]) <= 12 else "no month"
        yield f"{date[0]} is read as a date (day {date[2]} of {month}); for hours write {date[1]}..{date[2]}:00"
    if schedule.has_date and not schedule.day.matches_all and min(schedule.day.values(1, 31), default=0) > 28:
        yield "the job does not run in months that do not have this day"


_REFERENCE_TIME = 1_750_000_000
_PLAIN_DATE = re.compile(r"([0-9]{1,2})-([0-9]{1,2})")


def _looks_like_hours(minute: Field) -> bool:
    """Return whether the minutes could have been meant as hours: plain numbers or ranges below 24, not just 0."""
    numbers = [int(number) for number in re.findall(r"[0-9]+", minute.text)]
    plain = all(part.end is not None and part.step <= 1 for part in minute.parts)
    return bool(numbers) and plain and max(numbers) < 24 and numbers != [0]


def _repetition_pitfalls(schedule: Schedule) -> Iterator[str]:
    fields = (
        (schedule.month, 1, 12, "12 months", ""),
        (schedule.day, 1, 31, "the days of a month", ""),
        (schedule.hour, 0, 23, "24 hours", ":00"),
        (schedule.minute, 0, 59, "60 minutes", ""),
    )
    for field, low, high, period, suffix in fields:
        for part in field.parts:
            if part.end is None and part.step == 0:
                yield f"{part.start}/0 matches only {part.start}"
        if not any(part.end is None and part.step for part in field.parts):
            continue
        allowed, actual = field.values(low, high), effective_values(field, low, high)
        if len(allowed) == 1:
            yield f"{field.text}{suffix} matches only {allowed[0]}: a repetition does not wrap around after {high}"
        elif allowed != actual:
            left_out = _join([str(value) for value in allowed if value not in actual])
            yield (
                f"{field.text}{suffix} does not divide {period} evenly: the job runs at"
                f" {_join([str(value) for value in actual])}, and skips {left_out}"
            )
        elif (high + 1 - low) % max(part.step for part in field.parts if part.end is None):
            yield f"{field.text}{suffix} does not divide {period} evenly: the last interval is shorter than the others"


_EVERY = re.compile(r"every\s+([0-9]+)?\s*(min|minute|minutes|hour|hours|h|day|days)", re.IGNORECASE)
_SPAN = re.compile(r"([0-9]+)\s*(m|min|mins|minute|minutes|h|hour|hours)", re.IGNORECASE)
_CORRECTIONS = (
    (r"^\S+(\s+\S+){4}$", "cron syntax is not supported; write 2:00 for daily at 02:00, or */15 for every 15 minutes"),
    (r"(?i)(mon|tue|wed|thu|fri|sat|sun)[a-z]*\s*-\s*[a-z]", "write a range of days with two dots: mon..fri"),
    (r",\s", "do not put spaces around commas: mon,tue 8:00"),
    (
        r"[A-Z][a-z]+/[A-Z]|\b(CET|CEST|EST|EDT|PST|PDT|GMT|BST)\b",
        "UTC is the only time zone that can be given; without it, the node's time zone applies",
    ),
    (r"(?i)^[0-9*/.,:]+\s+(mon|tue|wed|thu|fri|sat|sun)[a-z.,]*$", "put the days before the time: mon 3:00"),
    (r"^\*/[0-9]+", "in */N, N can be at most 59 for minutes and 23 for hours, and */N cannot be part of a list"),
)
"""Patterns of common invalid schedules, each with a hint. The first match is used."""


def suggest_correction(text: str) -> str:
    """Return a hint with the likely correction of the invalid calendar event *text*; empty if there is none."""
    text = text.strip()
    low = text.lower()
    if low.lstrip("@") in ("minutely", "hourly", "daily", "weekly", "monthly", "yearly", "annually"):
        return f"write the keyword in lower case and on its own: {low.lstrip('@')}"
    if re.fullmatch(r"\*/(0+|60)|60", low):
        return "for every hour write *:00 or hourly"
    if span := (_EVERY.fullmatch(text) or _SPAN.fullmatch(text)):
        return _suggest_for_interval(int(span[1] or 1), span[2].lower())
    return next((hint for pattern, hint in _CORRECTIONS if re.search(pattern, text)), "")


def _suggest_for_interval(number: int, unit: str) -> str:
    if unit.startswith("d"):
        return "for every day write daily, or a time such as 2:00"
    if unit.startswith("h"):
        if number == 1:
            return "for every hour write *:00 or hourly"
        return f"for every {number} hours write 0/{number}:00" if number < 24 else "for every day write daily"
    return f"for every {number} minutes write */{number}" if 0 < number < 60 else "for every hour write *:00 or hourly"
