"""Tests for snapshot retention over simulated years, with clock changes, leap days and equal timestamps."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pvefleet.features.snapshots.retention import DatedSnapshot, Keep, day, expired_snapshots, month, week
from tests.support.operation_count import count_operations

BERLIN = ZoneInfo("Europe/Berlin")
DAY = 86400.0


def at(text: str, zone: ZoneInfo = BERLIN, *, fold: int = 0) -> int:
    return int(datetime.fromisoformat(text).replace(tzinfo=zone, fold=fold).timestamp())


def snapshots_at(*timestamps: int) -> list[DatedSnapshot]:
    return [DatedSnapshot(f"s{number}", timestamp) for number, timestamp in enumerate(timestamps)]


def kept_names(
    series: list[DatedSnapshot], keep: Keep, *, now: float | None = None, zone: ZoneInfo = BERLIN, newest: int = 0
) -> list[str]:
    expired = expired_snapshots(series, keep, now=series[-1].at + 1 if now is None else now, zone=zone, newest=newest)
    return [snapshot.name for snapshot in series if snapshot.name not in expired]


def every(hours: int, start: str, end: str) -> Iterator[int]:
    timestamp = datetime.fromisoformat(start).replace(tzinfo=UTC)
    while timestamp < datetime.fromisoformat(end).replace(tzinfo=UTC):
        yield int(timestamp.timestamp())
        timestamp += timedelta(hours=hours)


@pytest.mark.slow
def test_daily_pruning_over_five_years_always_keeps_each_retention_period() -> None:
    """The five years include two leap days and ten daylight saving changes."""
    keep = Keep(last=3, hourly=12, daily=7, weekly=4, monthly=12)
    series: list[DatedSnapshot] = []
    for number, timestamp in enumerate(every(2, "2023-06-01", "2028-06-01")):
        series.append(DatedSnapshot(f"auto-{number}", timestamp))
        if number % 12:
            continue
        expired = set(expired_snapshots(series, keep, now=timestamp, zone=BERLIN))
        assert series[-1].name not in expired
        series = [snapshot for snapshot in series if snapshot.name not in expired]
        if timestamp > at("2024-07-15T00:00:00"):
            local = [datetime.fromtimestamp(snapshot.at, BERLIN) for snapshot in series]
            today = datetime.fromtimestamp(timestamp, BERLIN)
            days, months = {day(local_time) for local_time in local}, {month(local_time) for local_time in local}
            assert {day(today - timedelta(days=back)) for back in range(7)} <= days
            assert {week(today - timedelta(weeks=back)) for back in range(4)} <= {
                week(local_time) for local_time in local
            }
            assert len(months) >= 12
            assert len(series) <= 3 + 12 + 7 + 4 + 12


def test_retention_counts_the_repeated_daylight_saving_hour_as_two_hours() -> None:
    first, second = at("2026-10-25T02:30:00"), at("2026-10-25T02:30:00", fold=1)
    assert second - first == 3600

    assert kept_names(snapshots_at(first, second), Keep(hourly=2)) == ["s0", "s1"]
    assert kept_names(snapshots_at(first, second), Keep(daily=2)) == ["s1"]


def test_a_retention_day_ends_at_midnight_in_the_clusters_time_zone() -> None:
    late, early = at("2026-07-01T23:30:00"), at("2026-07-02T00:30:00")

    assert kept_names(snapshots_at(late, early), Keep(daily=2)) == ["s0", "s1"]
    assert kept_names(snapshots_at(late, early), Keep(daily=2), zone=ZoneInfo("UTC")) == ["s1"]


def test_retention_counts_a_leap_day_as_a_day_and_the_new_year_week_as_one_week() -> None:
    leap = snapshots_at(at("2028-02-28T12:00:00"), at("2028-02-29T12:00:00"), at("2028-03-01T12:00:00"))
    assert kept_names(leap, Keep(daily=3)) == ["s0", "s1", "s2"]
    assert kept_names(leap, Keep(monthly=2)) == ["s1", "s2"]

    new_year = snapshots_at(at("2026-12-28T12:00:00"), at("2026-12-31T12:00:00"), at("2027-01-03T12:00:00"))
    assert kept_names(new_year, Keep(weekly=3)) == ["s2"]


def test_retention_keeps_the_later_of_two_snapshots_taken_in_the_same_second() -> None:
    assert kept_names(snapshots_at(1000, 1000), Keep(last=1)) == ["s1"]
    assert kept_names(snapshots_at(1000, 1000), Keep(daily=1)) == ["s1"]
    assert kept_names(snapshots_at(1000, 1000), Keep(older_than=0.0), now=5000) == ["s1"]


def test_retention_does_not_count_periods_without_a_snapshot() -> None:
    series = snapshots_at(
        at("2026-01-05T12:00:00"), at("2026-03-05T12:00:00"), at("2026-03-05T13:00:00"), at("2026-11-05T12:00:00")
    )

    assert kept_names(series, Keep(daily=3)) == ["s0", "s2", "s3"]


def test_a_retention_rule_starts_counting_after_the_snapshots_kept_by_earlier_rules() -> None:
    series = snapshots_at(*(at(f"2026-05-{number:02d}T12:00:00") for number in range(1, 11)))

    assert kept_names(series, Keep(last=2, daily=3)) == ["s5", "s6", "s7", "s8", "s9"]


def test_retention_by_age_deletes_old_snapshots_but_never_a_guests_last_one() -> None:
    old = snapshots_at(0, 1000, 2000)
    by_age = Keep(older_than=30 * DAY)

    assert kept_names(old, by_age, now=60 * DAY) == ["s2"]
    assert kept_names(old, by_age, now=60 * DAY, newest=5000) == []
    assert kept_names(old, by_age, now=10 * DAY) == ["s0", "s1", "s2"]


def test_older_than_protects_young_snapshots_that_no_count_rule_keeps() -> None:
    series = snapshots_at(*(number * int(DAY) for number in range(10)))
    now = 10 * DAY

    assert kept_names(series, Keep(last=2), now=now) == ["s8", "s9"]
    assert kept_names(series, Keep(last=2, older_than=5 * DAY), now=now) == ["s5", "s6", "s7", "s8", "s9"]
    assert kept_names(series, Keep(), now=now) == [snapshot.name for snapshot in series]


_NUMBERS = st.integers(0, 6)


@pytest.mark.slow
@given(
    st.lists(st.integers(1_700_000_000, 1_730_000_000), max_size=60),
    st.builds(Keep, _NUMBERS, _NUMBERS, _NUMBERS, _NUMBERS, _NUMBERS),
)
def test_retention_with_any_rules_keeps_the_newest_snapshot_and_is_idempotent(
    timestamps: list[int], keep: Keep
) -> None:
    series = snapshots_at(*sorted(timestamps))
    expired = expired_snapshots(series, keep, now=1_730_000_001, zone=BERLIN)
    remaining = [snapshot for snapshot in series if snapshot.name not in expired]

    assert len(remaining) <= keep.last + keep.hourly + keep.daily + keep.weekly + keep.monthly or not keep.by_number
    assert not series or remaining[-1] == series[-1]
    assert expired_snapshots(remaining, keep, now=1_730_000_001, zone=BERLIN) == ()


def test_the_cost_of_retention_grows_linearly_with_the_snapshot_count() -> None:
    keep = Keep(last=3, hourly=24, daily=7, weekly=4, monthly=12)

    def operations(count: int) -> int:
        series = snapshots_at(*range(1_700_000_000, 1_700_000_000 + count * 3600, 3600))
        return count_operations(lambda: expired_snapshots(series, keep, now=1_730_000_000, zone=BERLIN))

    assert operations(1000) <= 12 * operations(100)
