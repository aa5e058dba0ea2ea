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
from collections.abc import Callable
from dataclasses import replace
from functools import lru_cache
from typing import TypeVar

from pvefleet.replication.schedule import CalendarPart, Field, Schedule

T = TypeVar("T")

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


@lru_cache(maxsize=4096)
def parse(text: str) -> Schedule:
    """Parse the calendar event *text*. Raise :class:`ScheduleError` if it is invalid."""
    return _Parser(text).schedule()


_NUMBER = re.compile(r"0*([0-9]{1,9})(?![0-9])")
_LETTERS = re.compile(r"[A-Za-z]+")


class _NoMatch(Exception):
    """The text at the current position does not match the expected syntax."""


class _Parser:
    def __init__(self, text: str) -> None:
        self._text = text.strip()
        self._rest = self._text
        self._at = 0

    def schedule(self) -> Schedule:
        if not self._text:
            raise ScheduleError("", "the calendar event is empty")
        utc = self._text.endswith("UTC")
        if utc:
            self._rest = self._text[:-3].rstrip(" ")
        if self._rest in KEYWORDS:
            expanded = parse(KEYWORDS[self._rest] + (" UTC" if utc else ""))
            return replace(expanded, text=self._text, keyword=self._rest)
        weekdays = self._weekdays()
        date = self._date()
        time, misread = self._time()
        if not (weekdays or date or time):
            raise ScheduleError(self._rest[self._at :], "expected a weekday, a date or a time")
        if self._at < len(self._rest):
            raise ScheduleError(self._rest[self._at :], "unexpected text")
        year, month, day = date or (Field(), Field(), Field())
        hour, minute, second = time or (_ZERO, _ZERO, _ZERO)
        return Schedule(
            text=self._text,
            utc=utc,
            keyword="",
            weekdays=frozenset() if weekdays == _ALL_WEEKDAYS else weekdays,
            year=year,
            month=month,
            day=day,
            hour=hour,
            minute=minute,
            second=second,
            has_date=date is not None,
            has_time=time is not None,
            misread_hour=misread,
        )

    def _weekdays(self) -> frozenset[int]:
        days: set[int] = set()
        more = _LETTERS.match(self._rest) is not None
        while more:
            first = last = self._weekday()
            if self._take(".."):
                last = self._weekday()
            days.update((first + n) % 7 for n in range((last - first) % 7 + 1))
            more = self._take(",")
        if days:
            self._skip_whitespace()
        return frozenset(days)

    def _weekday(self) -> int:
        word = _LETTERS.match(self._rest, self._at)
        if word is None or word[0].lower() not in _WEEKDAY_NUMBERS:
            unknown = word[0] if word else self._rest[self._at :]
            raise ScheduleError(unknown, "expected a weekday or a keyword")
        self._at = word.end()
        return _WEEKDAY_NUMBERS[word[0].lower()]

    def _date(self) -> tuple[Field, Field, Field] | None:
        date = self._attempt(lambda: (self._before("-", 0, 2200), *self._month_and_day()))
        date = date or self._attempt(lambda: (Field(), *self._month_and_day()))
        if date:
            self._skip_whitespace()
        return date

    def _month_and_day(self) -> tuple[Field, Field]:
        return self._before("-", 1, 13), self._list(1, 32)

    def _time(self) -> tuple[tuple[Field, Field, Field] | None, str]:
        """Parse hour, minute and second. Also return the text before the first colon if it was parsed as minutes."""
        start = self._at
        hour = self._attempt(lambda: self._before(":", 0, 24))
        minute = self._attempt(lambda: self._list(0, 60))
        if minute is None:
            self._at = start
            return None, ""
        second = self._attempt(lambda: self._after(":", lambda: self._list(0, 60)))
        misread = minute.text if second and not hour else ""
        return (hour or Field(), minute, second or _ZERO), misread

    def _list(self, minimum: int, limit: int) -> Field:
        """Parse a list of values below *limit*. *minimum* is the value at which ``*/N`` starts."""
        start = self._at
        parts: list[CalendarPart] = []
        if self._take("*"):
            mark = self._at
            if self._take("/"):
                step = self._value(limit)
                if step > 0:
                    parts.append(CalendarPart(minimum, None, step))
                else:
                    self._at = mark
        else:
            part: CalendarPart | None = self._part(limit)
            while part:
                parts.append(part)
                part = self._attempt(lambda: self._after(",", lambda: self._part(limit)))
        return Field(self._rest[start : self._at], tuple(parts))

    def _part(self, limit: int) -> CalendarPart:
        start = self._value(limit)
        end = self._attempt(lambda: self._after("..", lambda: self._value(limit)))
        if end is not None and start > end:
            raise _NoMatch
        if self._take("/"):
            return CalendarPart(start, end, self._value(limit))
        return CalendarPart(start, start, 0) if end is None else CalendarPart(start, end, 1)

    def _value(self, limit: int) -> int:
        number = _NUMBER.match(self._rest, self._at)
        if number is None or int(number[1]) >= limit:
            raise _NoMatch
        self._at = number.end()
        return int(number[1])

    def _take(self, token: str) -> bool:
        if self._rest.startswith(token, self._at):
            self._at += len(token)
            return True
        return False

    def _before(self, token: str, minimum: int, limit: int) -> Field:
        """Parse a value list that is followed by *token*."""
        values = self._list(minimum, limit)
        if not self._take(token):
            raise _NoMatch
        return values

    def _after(self, token: str, read: Callable[[], T]) -> T:
        """Consume *token*, then parse the following text with *read*."""
        if not self._take(token):
            raise _NoMatch
        return read()

    def _attempt(self, read: Callable[[], T]) -> T | None:
        """Return the result of *read*. If it does not match, restore the position and return None."""
        start = self._at
        try:
            return read()
        except _NoMatch:
            self._at = start
            return None

    def _skip_whitespace(self) -> None:
        while self._rest[self._at : self._at + 1] in (" ", "\t"):
            self._at += 1
