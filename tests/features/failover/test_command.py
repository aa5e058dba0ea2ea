"""Tests the failover options: the time of the node's failure, and risks that must be accepted for each guest."""

from __future__ import annotations

import time

import pytest

from pvefleet.cli.consent import parse_accepts
from pvefleet.core.errors import UsageError
from pvefleet.features.failover.command import parse_failure_time


def timestamp(text: str) -> float:
    return time.mktime(time.strptime(text, "%Y-%m-%d %H:%M"))


NOW = timestamp("2026-11-21 03:25")


@pytest.mark.parametrize(
    ("argument", "expected"),
    [
        ("03:10", "2026-11-21 03:11"),
        ("23:50", "2026-11-20 23:51"),
        ("2026-11-19 08:00", "2026-11-19 08:01"),
        ("03:25", "2026-11-21 03:26"),
    ],
)
def test_the_failure_time_is_the_latest_matching_time_rounded_up_to_the_next_minute(
    argument: str, expected: str
) -> None:
    assert parse_failure_time(argument, now=NOW) == timestamp(expected)


@pytest.mark.parametrize("argument", ["3 o'clock", "25:00", "2026-11-21 03:26", "2027-01-01 00:00"])
def test_a_malformed_or_future_failure_time_is_a_usage_error(argument: str) -> None:
    with pytest.raises(UsageError, match="is not a valid time"):
        parse_failure_time(argument, now=NOW)


@pytest.mark.parametrize("code", ["FOV-W-0020", "JOB-E-0005"])
def test_accepting_the_loss_of_unreplicated_data_requires_a_subject(code: str) -> None:
    with pytest.raises(UsageError, match="requires a subject"):
        parse_accepts([f"{code}=nobody needs them"])

    assert parse_accepts([f"{code}:100=nobody needs them"])[0].subject == "100"
