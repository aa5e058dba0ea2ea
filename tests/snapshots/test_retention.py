"""Which snapshots go: over simulated years, with clocks that change, leap days, and two in one second."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

from hypothesis import given
from hypothesis import strategies as st

from pvefleet.snapshots.retention import DatedSnapshot, Keep, day, expired_snapshots, month, week
from tests.support.operations import count_operations

BERLIN = ZoneInfo("Europe/Berlin")
DAY = 86400.0
"""More than twice what planning for 100,000 snapshots takes on a slow machine."""


def at(text: str, zone: ZoneInfo = BERLIN, *, fold: int = 0) -> int:
    return int(datetime.fromisoformat(text).replace(tzinfo=zone, fold=fold).timestamp())


def taken(*moments: int) -> list[DatedSnapshot]:
    return [DatedSnapshot(f"s{number}", moment) for number, moment in enumerate(moments)]


def kept(
    series: list[DatedSnapshot], keep: Keep, *, now: float | None = None, zone: ZoneInfo = BERLIN, newest: int = 0
) -> list[str]:
    gone = expired_snapshots(series, keep, now=series[-1].at + 1 if now is None else now, zone=zone, newest=newest)
    return [one.name for one in series if one.name not in gone]


def every(hours: int, start: str, end: str) -> Iterator[int]:
    moment = datetime.fromisoformat(start).replace(tzinfo=UTC)
    while moment < datetime.fromisoformat(end).replace(tzinfo=UTC):
        yield int(moment.timestamp())
        moment += timedelta(hours=hours)


def test_years_of_snapshots_every_two_hours_pruned_each_night() -> None:
    """Through two leap days and ten changes of the clock there is always one of each of the periods that are kept."""
    keep = Keep(last=3, hourly=12, daily=7, weekly=4, monthly=12)
    series: list[DatedSnapshot] = []
    for number, moment in enumerate(every(2, "2023-06-01", "2028-06-01")):
        series.append(DatedSnapshot(f"auto-{number}", moment))
        if number % 12:
            continue
        gone = set(expired_snapshots(series, keep, now=moment, zone=BERLIN))
        assert series[-1].name not in gone
        series = [one for one in series if one.name not in gone]
        if moment > at("2024-07-15T00:00:00"):
            local = [datetime.fromtimestamp(one.at, BERLIN) for one in series]
            today = datetime.fromtimestamp(moment, BERLIN)
            days, months = {day(one) for one in local}, {month(one) for one in local}
            assert {day(today - timedelta(days=back)) for back in range(7)} <= days
            assert {week(today - timedelta(weeks=back)) for back in range(4)} <= {week(one) for one in local}
            assert len(months) >= 12
            assert len(series) <= 3 + 12 + 7 + 4 + 12


def test_the_hour_that_comes_twice_in_autumn_is_two_hours() -> None:
    first, second = at("2026-10-25T02:30:00"), at("2026-10-25T02:30:00", fold=1)
    assert second - first == 3600

    assert kept(taken(first, second), Keep(hourly=2)) == ["s0", "s1"]
    assert kept(taken(first, second), Keep(daily=2)) == ["s1"]


def test_a_day_ends_at_midnight_where_the_cluster_is() -> None:
    late, early = at("2026-07-01T23:30:00"), at("2026-07-02T00:30:00")

    assert kept(taken(late, early), Keep(daily=2)) == ["s0", "s1"]
    assert kept(taken(late, early), Keep(daily=2), zone=ZoneInfo("UTC")) == ["s1"]


def test_a_leap_day_is_a_day_and_a_week_over_new_year_one_week() -> None:
    leap = taken(at("2028-02-28T12:00:00"), at("2028-02-29T12:00:00"), at("2028-03-01T12:00:00"))
    assert kept(leap, Keep(daily=3)) == ["s0", "s1", "s2"]
    assert kept(leap, Keep(monthly=2)) == ["s1", "s2"]

    new_year = taken(at("2026-12-28T12:00:00"), at("2026-12-31T12:00:00"), at("2027-01-03T12:00:00"))
    assert kept(new_year, Keep(weekly=3)) == ["s2"]


def test_of_two_in_one_second_the_later_one_stays() -> None:
    assert kept(taken(1000, 1000), Keep(last=1)) == ["s1"]
    assert kept(taken(1000, 1000), Keep(daily=1)) == ["s1"]
    assert kept(taken(1000, 1000), Keep(older_than=0.0), now=5000) == ["s1"]


def test_periods_without_a_snapshot_do_not_count() -> None:
    series = taken(
        at("2026-01-05T12:00:00"), at("2026-03-05T12:00:00"), at("2026-03-05T13:00:00"), at("2026-11-05T12:00:00")
    )

    assert kept(series, Keep(daily=3)) == ["s0", "s2", "s3"]


def test_a_rule_counts_on_behind_what_an_earlier_one_holds() -> None:
    series = taken(*(at(f"2026-05-{number:02d}T12:00:00") for number in range(1, 11)))

    assert kept(series, Keep(last=2, daily=3)) == ["s5", "s6", "s7", "s8", "s9"]


def test_by_age_alone_what_is_older_goes_but_never_the_last_one_there_is() -> None:
    old = taken(0, 1000, 2000)
    by_age = Keep(older_than=30 * DAY)

    assert kept(old, by_age, now=60 * DAY) == ["s2"]
    assert kept(old, by_age, now=60 * DAY, newest=5000) == []
    assert kept(old, by_age, now=10 * DAY) == ["s0", "s1", "s2"]


def test_what_no_rule_holds_goes_only_once_it_is_older() -> None:
    series = taken(*(number * int(DAY) for number in range(10)))
    now = 10 * DAY

    assert kept(series, Keep(last=2), now=now) == ["s8", "s9"]
    assert kept(series, Keep(last=2, older_than=5 * DAY), now=now) == ["s5", "s6", "s7", "s8", "s9"]
    assert kept(series, Keep(), now=now) == [one.name for one in series]


_NUMBERS = st.integers(0, 6)


@given(
    st.lists(st.integers(1_700_000_000, 1_730_000_000), max_size=60),
    st.builds(Keep, _NUMBERS, _NUMBERS, _NUMBERS, _NUMBERS, _NUMBERS),
)
def test_whatever_the_rules_the_newest_stays_and_pruning_again_takes_no_more(moments: list[int], keep: Keep) -> None:
    series = taken(*sorted(moments))
    gone = expired_snapshots(series, keep, now=1_730_000_001, zone=BERLIN)
    left = [one for one in series if one.name not in gone]

    assert len(left) <= keep.last + keep.hourly + keep.daily + keep.weekly + keep.monthly or not keep.by_number
    assert not series or left[-1] == series[-1]
    assert expired_snapshots(left, keep, now=1_730_000_001, zone=BERLIN) == ()


def test_retention_grows_linearly_with_the_snapshots() -> None:
    keep = Keep(last=3, hourly=24, daily=7, weekly=4, monthly=12)

    def operations(count: int) -> int:
        series = taken(*range(1_700_000_000, 1_700_000_000 + count * 3600, 3600))
        return count_operations(lambda: expired_snapshots(series, keep, now=1_730_000_000, zone=BERLIN))

    assert operations(1000) <= 12 * operations(100)
