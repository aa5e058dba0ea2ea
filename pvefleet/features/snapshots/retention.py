"""Retention rules for a series of snapshots: keep the newest, and one per hour, day, week and month.

The rules count like Proxmox VE's backup pruning. Each rule goes from the newest to the oldest snapshot, keeps the
newest of each period, counts only periods that have a snapshot, and skips what an earlier rule has decided.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from datetime import datetime, tzinfo


@dataclass(frozen=True, slots=True)
class Keep:
    """The retention rules. Counts refer to periods that have a snapshot, not to elapsed time.

    Attributes:
        last: the number of newest snapshots to keep.
        hourly, daily, weekly, monthly: keep the newest snapshot of this many hours, days, ISO weeks and months.
        older_than: keep every snapshot younger than this many seconds, regardless of the other rules. None disables it.
    """

    last: int = 0
    hourly: int = 0
    daily: int = 0
    weekly: int = 0
    monthly: int = 0
    older_than: float | None = None

    @property
    def by_number(self) -> bool:
        """Whether any count-based rule is set."""
        return any((self.last, self.hourly, self.daily, self.weekly, self.monthly))


@dataclass(frozen=True, slots=True)
class DatedSnapshot:
    """A snapshot's name and its time in seconds since the epoch."""

    name: str
    at: int


def hour(at: datetime) -> Hashable:
    """Return the hour that contains *at*. The hour that repeats when daylight saving time ends counts as two."""
    return at.year, at.month, at.day, at.hour, at.utcoffset()


def day(at: datetime) -> Hashable:
    """Return the calendar day that contains *at*, which may have 23 or 25 hours."""
    return at.year, at.month, at.day


def week(at: datetime) -> Hashable:
    """Return the ISO week that contains *at*. A week that spans New Year belongs entirely to one year."""
    return at.isocalendar()[:2]


def month(at: datetime) -> Hashable:
    """Return the month that contains *at*."""
    return at.year, at.month


def expired_snapshots(
    series: Sequence[DatedSnapshot], keep: Keep, *, now: float, zone: tzinfo, newest: int = 0
) -> tuple[str, ...]:
    """Return the names of the snapshots to delete, oldest first. Without any rule, nothing is deleted.

    Args:
        series: the snapshots that the rules apply to. Of two snapshots in the same second, the later must come last.
        now: seconds since the epoch.
        zone: the time zone that defines the periods.
        newest: the time of the guest's newest snapshot outside *series*, or 0. An age limit alone never deletes the
            guest's newest snapshot.
    """
    ordered = sorted(series, key=lambda snapshot: snapshot.at)
    if keep.older_than is None and not keep.by_number:
        return ()
    candidates = ordered
    if keep.by_number:
        kept = _kept_indexes(ordered, keep, zone)
        candidates = [snapshot for index, snapshot in enumerate(ordered) if index not in kept]
    elif ordered and ordered[-1].at >= newest:
        candidates = ordered[:-1]
    limit = now if keep.older_than is None else now - keep.older_than
    return tuple(snapshot.name for snapshot in candidates if snapshot.at < limit or keep.older_than is None)


def _kept_indexes(ordered: Sequence[DatedSnapshot], keep: Keep, zone: tzinfo) -> set[int]:
    """Return the indexes in *ordered* of the snapshots that a count-based rule keeps."""
    times = [datetime.fromtimestamp(snapshot.at, zone) for snapshot in ordered]
    newest_first = list(reversed(range(len(ordered))))
    kept, undecided = set(newest_first[: keep.last]), newest_first[keep.last :]
    for limit, period in ((keep.hourly, hour), (keep.daily, day), (keep.weekly, week), (keep.monthly, month)):
        periods = [period(time) for time in times]
        newest_by_period: dict[Hashable, int] = {}
        for index in undecided:
            newest_by_period.setdefault(periods[index], index)
        for index in kept:
            newest_by_period.pop(periods[index], None)
        chosen = dict(list(newest_by_period.items())[:limit])
        kept.update(chosen.values())
        undecided = [index for index in undecided if periods[index] not in chosen]
    return kept
