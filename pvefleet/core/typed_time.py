"""Read a time or an age that an operator has typed. Every form that pvefleet prints is accepted.

These values decide what is deleted and what counts as lost. Libraries guess at ambiguous text, so the patterns here
limit what is accepted.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, tzinfo

from pvefleet.core.errors import UsageError

_LAYOUT = "%Y-%m-%d %H:%M:%S %Z"
_AGE_UNITS = {"weeks": "w", "days": "d", "hours": "h", "minutes": "m|min", "seconds": "s|sec"}
_AGE = re.compile("".join(rf"(?:(?P<{name}>[0-9]{{1,9}}) ?(?:{unit}) ?)?" for name, unit in _AGE_UNITS.items()))
_UTC_NAMES = ("Z", "UTC", "GMT")
_DAY = r"(?P<day>[0-9]{4}-[0-9]{2}-[0-9]{2})"
_SECOND = r"(?P<second>[0-9]{2})(?:[.,][0-9]+)?"
_ZONE = r" ?(?:(?P<zone>[A-Z]{1,6})|(?P<offset>[+-][0-9]{2}(?::?[0-5][0-9])?))"
_FORMS = (
    rf"(?:{_DAY}[ T_])?(?P<clock>(?P<minute>[0-9]{{1,2}}:[0-9]{{2}})(?::{_SECOND})?)(?:{_ZONE})?",
    rf"{_DAY}[ T_](?P<clock>(?P<minute>[0-9]{{4}})(?:{_SECOND})?)(?:{_ZONE})?",
    rf"{_DAY}(?:[ T_](?P<clock>[0-9]{{2}})(?P<zone>Z)?)?",
)
"""Without these, ``fromisoformat`` reads 03-10 as 03:00 in the zone UTC-10, and 06.30 as 0.3 seconds after 06:00."""


@dataclass(frozen=True, slots=True)
class TypedTime:
    """A time, and how it was read.

    Attributes:
        seconds: the Unix time.
        has_time_of_day: the text had at least hours and minutes.
        has_seconds: the text had seconds too.
        reading: a sentence for the operator, with the time in UTC and in the local time zone.
    """

    seconds: int
    has_time_of_day: bool
    has_seconds: bool
    reading: str


def parse_age(text: str, units: Sequence[str] = ("s", "m", "h", "d", "w")) -> float | None:
    """Return the seconds of an age such as ``15m`` or ``1d 12h``; None unless it is whole numbers with these *units*.

    pytimeparse2 is not used: it reads ``1..5w`` as 0, ``7`` as seconds, ``1M`` as a minute, and ``1:30`` as 90 seconds.
    """
    match = _AGE.fullmatch(text.strip())
    parts = {unit: int(number) for unit, number in match.groupdict().items() if number} if match else {}
    if not parts or any(unit[0] not in units for unit in parts):
        return None
    try:
        return timedelta(**parts).total_seconds()
    except OverflowError:
        return None


def parse_time(option: str, text: str, *, now: float, default_zone: tzinfo | None, latest: bool = True) -> TypedTime:
    """Return the value of *option*, such as ``--before``. Raise UsageError if *text* is invalid or ambiguous.

    ``dateutil.parser`` is not used: it reads ``14`` as a day, ``1h`` as 01:00, and an unknown zone as the local zone.

    Args:
        default_zone: the zone of a time without one; None for the local time zone.
        latest: a time of day without a date is its latest occurrence up to *now*. Otherwise it is today's.
    """
    match = next(filter(None, (re.fullmatch(form, text.strip().upper()) for form in _FORMS)), None)
    parts = {key: value for key, value in match.groupdict().items() if value} if match else {}
    try:
        moments = _moments(parts, now, default_zone, latest=latest) if parts else []
        readings = [describe_reading(option, text, moment, local_first=default_zone is None) for moment in moments]
    except (ValueError, OverflowError, OSError):
        moments, readings = [], []
    if not moments:
        examples = f"{option} 03:10, {option} '2026-11-18 03:10' or {option} 2026-11-18T03:10:00Z"
        raise UsageError(f"{option} {text} is not a valid time", hint=f"for example: {examples}")
    if len(moments) > 1:
        choices = " or ".join(f"{option} '{moment:%Y-%m-%d %H:%M:%S %z}'" for moment in moments)
        raise UsageError(f"{option} {text} is ambiguous, because the clocks were set back", hint=f"use {choices}")
    return TypedTime(int(moments[0].timestamp()), "minute" in parts, "second" in parts, readings[0])


def describe_reading(option: str, text: str, moment: datetime, *, local_first: bool) -> str:
    """Return a sentence that says which *moment* the typed *text* means, in UTC and in the local time zone."""
    zones = (None, UTC) if local_first else (UTC, None)
    forms = dict.fromkeys(moment.astimezone(zone).strftime(_LAYOUT) for zone in zones)
    return f"{option} {text} is read as {', which is '.join(forms)}"


def _moments(parts: dict[str, str], now: float, default_zone: tzinfo | None, *, latest: bool) -> list[datetime]:
    """Return every moment that the parts can mean.

    A local time occurs twice, or never, when the clocks change. ``datetime`` would choose a moment in both cases.
    """
    name = parts.get("zone", "")
    hour, colon, rest = parts.get("clock", "0").partition(":")
    clock = time.fromisoformat(hour.zfill(2) + colon + rest + parts.get("offset", ""))
    if hour.startswith("24"):
        # From Python 3.14, fromisoformat reads the end of a day as its start.
        return []
    zone = clock.tzinfo or default_zone
    if name:
        zone = UTC if name in _UTC_NAMES else None

    def on(day: date) -> list[datetime]:
        wall = datetime.combine(day, clock.replace(microsecond=0), tzinfo=zone)
        if zone is not None:
            return [wall]
        readings = (datetime.fromtimestamp(wall.replace(fold=fold).timestamp(), UTC).astimezone() for fold in (0, 1))
        existing = dict.fromkeys(moment for moment in readings if moment.replace(tzinfo=None) == wall)
        return [moment for moment in existing if name in ("", (moment.tzname() or "").upper())]

    if "day" in parts:
        return on(date.fromisoformat(parts["day"]))
    today = datetime.fromtimestamp(now, zone).date()
    past = [moment for moment in on(today) if moment.timestamp() <= now or not latest]
    return past or on(today - timedelta(days=1))
