"""Tests for the parser of the times and ages that an operator passes to options such as ``--since``."""

from __future__ import annotations

import time
from collections.abc import Iterator
from datetime import UTC, datetime

import pytest

from pvefleet.cli.views.local_time import local_time
from pvefleet.core.errors import UsageError
from pvefleet.core.typed_time import parse_age, parse_time

NOW = datetime.fromisoformat("2026-12-28T06:00:00Z").timestamp()


@pytest.fixture(autouse=True)
def _in_paris() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


def parse_to_utc(text: str, zone=None) -> str:
    seconds = parse_time("--before", text, now=NOW, default_zone=zone).seconds
    return f"{datetime.fromtimestamp(seconds, UTC):%m-%d %H:%M:%S}"


@pytest.mark.parametrize(
    ("text", "utc"),
    [
        ("3:10", "12-28 02:10:00"),
        ("07:01", "12-27 06:01:00"),
        ("03:10 UTC", "12-28 03:10:00"),
        ("2026-11-18", "11-17 23:00:00"),
        ("2026-11-18T03", "11-18 02:00:00"),
        ("2026-11-18_0310", "11-18 02:10:00"),
        ("2026-07-18 03:10", "07-18 01:10:00"),
        ("2026-11-18T03:10:05Z", "11-18 03:10:05"),
        ("2026-11-18 03:10:05 UTC", "11-18 03:10:05"),
        ("2026-11-18T03:10:05-05:30", "11-18 08:40:05"),
        ("2026-11-18 03:10:05 +03", "11-18 00:10:05"),
        ("2026-11-18 03:10:05.457 CET", "11-18 02:10:05"),
        ("2026-10-25 02:30 CEST", "10-25 00:30:00"),
        ("2026-10-25 02:30 cet", "10-25 01:30:00"),
    ],
)
def test_time_argument_is_parsed_as_local_time_unless_it_names_a_zone(text: str, utc: str) -> None:
    assert parse_to_utc(text) == utc


def test_the_default_zone_applies_only_to_a_time_without_a_zone() -> None:
    assert (parse_to_utc("2026-11-18 03:10", UTC), parse_to_utc("2026-11-18 03:10 CET", UTC)) == (
        "11-18 03:10:00",
        "11-18 02:10:00",
    )


@pytest.mark.parametrize("seconds", [NOW, 1792888200, 1792891800, 1784336400])
def test_printed_local_time_parses_back_to_the_same_timestamp(seconds: float) -> None:
    assert parse_time("--since", local_time(seconds), now=NOW, default_zone=UTC).seconds == seconds


@pytest.mark.parametrize(
    "text",
    [
        *("2026-12-28 03-10", "2026-12-28_03-10", "2026-12-28 06.30", "2026-02-30", "25:00", "yesterday", "20261121"),
        *("2026-11-18 03:10 EST", "2026-11-18 03:10 CEST", "2026-03-29 02:30", "0001-01-01", "03:10 +99", ""),
        *("14", "1h", "1e9", "nan", "01/02/2026", "24:00", "2026-11-18+01:00", "2026-11-18 03:10 UTC+2", "9" * 30),
    ],
)
def test_time_parser_refuses_malformed_and_nonexistent_times(text: str) -> None:
    with pytest.raises(UsageError, match="is not a valid time"):
        parse_to_utc(text)


def test_local_time_that_is_ambiguous_at_the_end_of_dst_is_refused_with_both_choices() -> None:
    with pytest.raises(UsageError, match="is ambiguous") as raised:
        parse_to_utc("2026-10-25 02:30")

    assert [parse_to_utc(choice) for choice in raised.value.hint.split("'")[1::2]] == [
        "10-25 00:30:00",
        "10-25 01:30:00",
    ]


def test_parsed_time_is_described_in_both_the_default_and_the_local_zone() -> None:
    typed = parse_time("--since", "05:10", now=NOW, default_zone=UTC)

    assert typed.reading == "--since 05:10 is read as 2026-12-28 05:10:00 UTC, which is 2026-12-28 06:10:00 CET"


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("0h", 0), ("90s", 90), ("90 sec", 90), ("15m", 900), ("15min", 900), (" 2w ", 1209600), ("1d 12h", 129600)],
)
def test_age_is_whole_numbers_with_units(text: str, seconds: int) -> None:
    assert parse_age(text) == seconds


@pytest.mark.parametrize(
    "text",
    [
        *("", "7", "1M", "1D", "1mo", "1ms", "1y", "-5m", "1:30", "1e9", "nan"),
        *("1.5h", "1..5w", "2d3", "1h 1h", "30m 1h", "999999999w", "9" * 30 + "d"),
    ],
)
def test_ambiguous_malformed_or_huge_age_is_not_read(text: str) -> None:
    assert parse_age(text) is None
