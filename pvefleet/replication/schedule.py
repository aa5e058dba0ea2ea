"""Calendar events: calculate when a replication job is due, following the rules of the Proxmox VE scheduler.

This module has the record and its arithmetic. :mod:`pvefleet.replication.schedule_parser` parses an event, and
:mod:`pvefleet.replication.schedule_description` describes it. The caller supplies all times and time zones.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, tzinfo

_MAX_ITERATIONS = 1000
"""The Proxmox VE scheduler gives up after this many iterations, and the event then never occurs."""
_LAST_YEAR = 9000
MAX_TIMESTAMP = 50_000_000_000
"""The largest supported timestamp, about 1600 years from the epoch. Larger values come from a corrupt file."""


@dataclass(frozen=True, slots=True)
class CalendarPart:
    """One element of a value list: ``7``, ``8..17``, ``0/15`` or ``8..17/2``.

    Attributes:
        end: the last allowed value; None for an open-ended repetition.
        step: the interval between values. 0 matches only *start*, however the element was written.
    """

    start: int
    end: int | None
    step: int

    def matches(self, value: int) -> bool:
        """Return whether this element matches *value*."""
        if self.step == 0 or value < self.start:
            return value == self.start
        return (self.end is None or value <= self.end) and (value - self.start) % self.step == 0

    def after(self, value: int) -> int | None:
        """Return the next match after *value*. An open-ended repetition can exceed the range of its time unit."""
        if value < self.start:
            return self.start
        if self.step == 0:
            return None
        following = value + self.step - (value - self.start) % self.step
        return following if self.end is None or following <= self.end else None


@dataclass(frozen=True, slots=True)
class Field:
    """The allowed values of one time unit, and their source text. A field without parts allows every value."""

    text: str = ""
    parts: tuple[CalendarPart, ...] = ()

    @property
    def matches_all(self) -> bool:
        """Whether the field allows every value."""
        return not self.parts

    def matches(self, value: int) -> bool:
        """Return whether the field allows *value*."""
        return not self.parts or any(part.matches(value) for part in self.parts)

    def after(self, value: int) -> int | None:
        """Return the next candidate after *value*, which may exceed the unit's range; None if there is none."""
        return min((candidate for part in self.parts if (candidate := part.after(value)) is not None), default=None)

    def values(self, low: int, high: int) -> tuple[int, ...]:
        """Return the allowed values from *low* to *high*, inclusive."""
        return tuple(value for value in range(low, high + 1) if self.matches(value))


@dataclass(frozen=True, slots=True)
class Schedule:
    """A calendar event.

    Attributes:
        utc: whether the event uses UTC instead of the node's time zone.
        keyword: the keyword that the event was written as, or empty.
        weekdays: the allowed weekdays, with 0 for Monday; empty for any day.
        has_date: whether the text contains a date.
        has_time: whether the text contains a time.
        misread_hour: the text before the first colon, if it is not a valid hour and was therefore parsed as minutes.
    """

    text: str
    utc: bool
    keyword: str
    weekdays: frozenset[int]
    year: Field
    month: Field
    day: Field
    hour: Field
    minute: Field
    second: Field
    has_date: bool
    has_time: bool
    misread_hour: str = ""

    def next_after(self, last: int, zone: tzinfo) -> int | None:
        """Return the next time after *last* at which the Proxmox VE scheduler considers the event due; None for never.

        Both times are Unix timestamps. An event in UTC ignores *zone*.

        The algorithm matches the scheduler's. Starting one second after *last*, it advances each time unit that does
        not match to its next allowed value and resets the smaller units. A time that a clock change skips is therefore
        not made up for, and a repeated time occurs once. An open-ended repetition (``*/45``) overflows into the middle
        of the next larger unit, which skips the matches before that point.
        """
        if abs(last) > MAX_TIMESTAMP:
            return None
        clock = _Clock(UTC if self.utc else zone)
        at = clock.read(last + 1)
        try:
            for _ in range(_MAX_ITERATIONS):
                jump = self._jump(at)
                if jump is None:
                    return clock.epoch(at)
                at = clock.normalize(jump, at)
        except _NoMore:
            return None
        return None

    def runs(self, last: int, zone: tzinfo, count: int) -> Iterator[int]:
        """Yield up to *count* run times after *last*."""
        for _ in range(count):
            following = self.next_after(last, zone)
            if following is None:
                return
            yield following
            last = following

    def _jump(self, at: datetime) -> datetime | None:
        """Return the next wall-clock time to try, or None if *at* matches."""
        day = at.replace(hour=0, minute=0, second=0)
        if not self.year.matches(at.year):
            year = self.year.after(at.year)
            if year is None:
                raise _NoMore
            return _first_of_month(year, 1)
        if not self.month.matches(at.month):
            month = self.month.after(at.month)
            return _first_of_month(at.year, 13 if month is None else month)
        if not self.day.matches(at.day):
            following = self.day.after(at.day)
            return (
                _first_of_month(at.year, at.month + 1)
                if following is None
                else day + timedelta(days=following - at.day)
            )
        today = at.weekday()
        if self.weekdays and today not in self.weekdays:
            return day + timedelta(
                days=min((weekday for weekday in self.weekdays if weekday > today), default=_MONDAY) - today
            )
        return self._jump_in_day(at, day)

    def _jump_in_day(self, at: datetime, day: datetime) -> datetime | None:
        if not self.hour.matches(at.hour):
            hour = self.hour.after(at.hour)
            return day + timedelta(hours=24 if hour is None else hour)
        hour_start = day + timedelta(hours=at.hour)
        if not self.minute.matches(at.minute):
            minute = self.minute.after(at.minute)
            return hour_start + timedelta(minutes=60 if minute is None else minute)
        if not self.second.matches(at.second):
            second = self.second.after(at.second)
            return hour_start + timedelta(minutes=at.minute, seconds=60 if second is None else second)
        return None


_MONDAY = 7
"""The weekday number of next Monday, counted from this week's Monday."""


class _NoMore(Exception):
    """The schedule matches no later year."""


def _first_of_month(year: int, month: int) -> datetime:
    """Return the first day of a month. Months above 12 carry over into the next year."""
    year += (month - 1) // 12
    if year > _LAST_YEAR:
        raise _NoMore
    return datetime(year, (month - 1) % 12 + 1, 1)


class _Clock:
    """Convert between timestamps and naive wall-clock times, with ``fold`` set in a repeated hour's second pass."""

    def __init__(self, zone: tzinfo) -> None:
        self._zone = zone

    def read(self, epoch: int) -> datetime:
        return datetime.fromtimestamp(epoch, self._zone).replace(tzinfo=None)

    def epoch(self, reading: datetime) -> int:
        return int(reading.replace(tzinfo=self._zone).timestamp())

    def normalize(self, reading: datetime, before: datetime) -> datetime:
        """Normalize *reading* to a wall-clock time that exists.

        A time in a skipped hour moves forward. A time in a repeated hour stays in the same pass as *before* if that is
        nearby, and otherwise uses the first pass.
        """
        fold = before.fold if reading - before < _SAME_PASS else 0
        return self.read(self.epoch(reading.replace(fold=fold)))


_SAME_PASS = timedelta(hours=2)
