"""Parse a calendar event the way Proxmox VE does.

The syntax resembles systemd's but differs from it, so ``systemd-analyze calendar`` is no substitute::

    event    = ( keyword | [ weekdays ] [ date ] [ time ] ) [ "UTC" ]     at least one of the three
    weekdays = range { "," range }          range = day [ ".." day ]      mon or monday, any case; fri..mon wraps
    date     = [ year "-" ] month "-" day   lists; below 2200, 13, 32
    time     = [ hour ":" ] minute [ ":" second ]                         lists; below 24, 60, 60
    list     = "*" | "*/" N | part { "," part }                           part = N [ ".." N ] [ "/" N ]

Whitespace is allowed only after the weekdays and after the date. An omitted time means midnight, an omitted hour means
every hour, and omitted seconds mean 0.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from functools import lru_cache

from pvefleet.features.replication.schedule import CalendarPart, Field, Schedule

WEEKDAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_WEEKDAY_NUMBERS = {day[:3]: number for number, day in enumerate(WEEKDAYS)} | {
    day: number for number, day in enumerate(WEEKDAYS)
}

KEYWORDS = {
    "minutely": "*:*",
    "hourly": "*:00",
    "daily": "0:00",
    "weekly": "mon 0:00",
    "monthly": "*-1 0:00",
    "quarterly": "1,4,7,10-1 0:00",
    "semiannually": "1,7-1 0:00",
    "semi-annually": "1,7-1 0:00",
    "yearly": "1-1 0:00",
    "annually": "1-1 0:00",
}
"""The event that each keyword stands for. Keywords are lower case and can be combined only with ``UTC``."""


class ScheduleError(ValueError):
    """The text is not a valid calendar event. ``at`` is the word or remaining text that Proxmox VE rejects."""

    def __init__(self, at: str, reason: str) -> None:
        super().__init__(f"invalid schedule: {reason}" + (f" at {at!r}" if at else ""))
        self.at = at


_ZERO = Field("", (CalendarPart(0, 0, 0),))
_ALL_WEEKDAYS = frozenset(range(7))
_UNITS = {
    "year": range(2200),
    "month": range(1, 13),
    "day": range(1, 32),
    "hour": range(24),
    "minute": range(60),
    "second": range(60),
}
"""``*/N`` counts from the start of the range. Only the end of the range limits the numbers in the text."""
_DATES = (("year", "month", "day"), ("month", "day"))
_TIMES_WITH_HOUR = (("hour", "minute", "second"), ("hour", "minute"))
_TIMES_WITHOUT_HOUR = (("minute", "second"), ("minute",))
_WEEKDAY_LIST = re.compile(r"[A-Za-z]+(?:(?:\.\.|,)[A-Za-z]*)*")
_ELEMENT = re.compile(r"(?P<start>[0-9]+)(?:\.\.(?P<end>[0-9]+))?(?:/(?P<step>[0-9]*))?")
_ANY = re.compile(r"\*(?:/(?P<step>[0-9]*))?")
_BLANKS = " \t"
_MAX_DIGITS = 128
"""A schedule has at most 128 characters. Python refuses to convert thousands of digits."""


@lru_cache(maxsize=4096)
def parse(text: str) -> Schedule:
    """Parse the calendar event *text*. Raise :class:`ScheduleError` if it is invalid."""
    text = text.strip()
    if not text:
        raise ScheduleError("", "the calendar event is empty")
    utc = text.endswith("UTC")
    body = text.removesuffix("UTC").rstrip(" ")
    if body in KEYWORDS:
        return replace(parse(KEYWORDS[body]), text=text, utc=utc, keyword=body)
    weekdays, rest = _split_weekdays(body)
    date, rest = _split_fields(rest, "-", _DATES)
    if date:
        rest = rest.lstrip(_BLANKS)
    time, rest = _split_fields(rest, ":", _TIMES_WITH_HOUR if _starts_with_hour(rest) else _TIMES_WITHOUT_HOUR)
    if not (weekdays or date or time):
        raise ScheduleError(rest, "expected a weekday, a date or a time")
    if rest:
        raise ScheduleError(rest, "unexpected text")
    return Schedule(
        text=text,
        utc=utc,
        keyword="",
        weekdays=frozenset() if weekdays == _ALL_WEEKDAYS else weekdays,
        year=date.get("year", Field()),
        month=date.get("month", Field()),
        day=date.get("day", Field()),
        hour=time.get("hour", Field() if time else _ZERO),
        minute=time.get("minute", _ZERO),
        second=time.get("second", _ZERO),
        has_date=bool(date),
        has_time=bool(time),
        misread_hour=time["minute"].text if time.keys() == {"minute", "second"} else "",
    )


def _split_weekdays(text: str) -> tuple[frozenset[int], str]:
    """Return the weekdays at the start of *text*, and the text after them."""
    listed = _WEEKDAY_LIST.match(text)
    if listed is None:
        return frozenset(), text
    days: set[int] = set()
    position = 0
    for span in listed[0].split(","):
        ends: list[int] = []
        for name in span.split(".."):
            if len(ends) == 2:
                raise ScheduleError(text[position - len("..") :], "unexpected text")
            if name.lower() not in _WEEKDAY_NUMBERS:
                raise ScheduleError(name or text[position:], "expected a weekday or a keyword")
            ends.append(_WEEKDAY_NUMBERS[name.lower()])
            position += len(f"{name}..")
        position += len(",") - len("..")
        days.update((ends[0] + offset) % 7 for offset in range((ends[-1] - ends[0]) % 7 + 1))
    return frozenset(days), text[listed.end() :].lstrip(_BLANKS)


def _starts_with_hour(text: str) -> bool:
    first, colon, _ = text.partition(":")
    field = _leading_field(first, _UNITS["hour"])
    return bool(colon) and field is not None and field.text == first


def _split_fields(text: str, separator: str, layouts: Sequence[Sequence[str]]) -> tuple[dict[str, Field], str]:
    """Return the fields of the first layout with which *text* starts, by unit, and the text after them."""
    for layout in layouts:
        pieces = zip(layout, text.split(separator), strict=False)
        fields = {unit: field for unit, piece in pieces if (field := _leading_field(piece, _UNITS[unit]))}
        written = separator.join(field.text for field in fields.values())
        if len(fields) == len(layout) and text.startswith(written):
            return fields, text.removeprefix(written)
    return {}, text


def _leading_field(text: str, unit: range) -> Field | None:
    """Return the longest valid value list at the start of *text*, or None if there is none."""
    if wildcard := _ANY.match(text):
        if wildcard["step"] is not None and not _fits(wildcard["step"], unit):
            return None
        step = int(wildcard["step"] or 0)
        return Field(wildcard[0], (CalendarPart(unit.start, None, step),)) if step else Field("*")
    written, parts = [], []
    for element in text.split(","):
        leading = _leading_part(element, unit)
        if leading is None:
            break
        written.append(leading[0])
        parts.append(leading[1])
        if leading[0] != element:
            break
    return Field(",".join(written), tuple(parts)) if parts else None


def _leading_part(text: str, unit: range) -> tuple[str, CalendarPart] | None:
    """Return the text and the meaning of the list element at the start of *text*, or None if it is invalid."""
    element = _ELEMENT.match(text)
    if element is None or not _fits(element["start"], unit):
        return None
    if element["end"] and not _fits(element["end"], unit):
        # Proxmox VE keeps the start of such a range, and rejects the text from the dots onwards.
        return _leading_part(element["start"], unit)
    start, end = int(element["start"]), int(element["end"] or element["start"])
    if end < start:
        return None
    if element["step"] is None:
        return element[0], CalendarPart(start, end, 1 if element["end"] else 0)
    if not _fits(element["step"], unit):
        return None
    return element[0], CalendarPart(start, end if element["end"] else None, int(element["step"]))


def _fits(digits: str, unit: range) -> bool:
    return 0 < len(digits) <= _MAX_DIGITS and int(digits) < unit.stop
