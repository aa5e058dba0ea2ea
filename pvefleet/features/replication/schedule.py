"""Calendar events: calculate when a replication job is due, following the rules of the Proxmox VE scheduler.

This module has the record and its arithmetic. :mod:`pvefleet.features.replication.schedule_parser` parses an event, and
:mod:`pvefleet.features.replication.schedule_description` describes it. The caller supplies all times and time zones.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, tzinfo

_MAX_ITERATIONS = 1000
"""The Proxmox VE scheduler gives up after this many iterations, and the event then never occurs."""
_LAST_YEAR = 9000
_DATE_PLACES = 3
"""Year, month and day."""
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

        The search starts one second after *last* and only moves forward. A time that a clock change skips is therefore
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
        """Return the next wall-clock time to try, or None if *at* matches.

        The time is treated like an odometer: its first wrong place turns forward, and the later places start over.
        """
        fields = (self.year, self.month, self.day, self.hour, self.minute, self.second)
        reading = (at.year, at.month, at.day, at.hour, at.minute, at.second)
        wrong = [place for place, field in enumerate(fields) if not field.matches(reading[place])]
        is_right_date = not wrong or wrong[0] >= _DATE_PLACES
        if is_right_date and self.weekdays and at.weekday() not in self.weekdays:
            # Without an allowed day in the rest of the week, the search continues on Monday.
            weekday = min(day for day in (*self.weekdays, 7) if day > at.weekday())
            return _start_of((at.year, at.month, at.day + weekday - at.weekday()))
        if not wrong:
            return None
        place = wrong[0]
        value = fields[place].after(reading[place])
        if value is not None:
            return _start_of((*reading[:place], value))
        if place == 0:
            raise _NoMore
        return _start_of((*reading[: place - 1], reading[place - 1] + 1))


class _NoMore(Exception):
    """The schedule matches no later year."""


def _start_of(period: tuple[int, ...]) -> datetime:
    """Return the start of a period such as (year, month). A value beyond its unit carries over into the larger unit."""
    year, month, day, hour, minute, second = (*period, *(1, 1, 1, 0, 0, 0)[len(period) :])
    year += (month - 1) // 12
    if year > _LAST_YEAR:
        raise _NoMore
    first_day = datetime(year, (month - 1) % 12 + 1, 1)
    return first_day + timedelta(days=day - 1, hours=hour, minutes=minute, seconds=second)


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
