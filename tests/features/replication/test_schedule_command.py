"""Tests for replication.explain-schedule, which runs through fab or inv and needs no hosts.toml and no nodes."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.features.replication.report_command import explain, local_zone, named_zone
from pvefleet.transport.environment import Environment
from tests.support.waiting import HANG_TIMEOUT_SECONDS

ROOT = Path(__file__).resolve().parents[3]


def run(tool: str, *argv: str) -> subprocess.CompletedProcess[str]:
    environment = {key: value for key, value in os.environ.items() if key not in ("COLUMNS", "NO_COLOR")}
    return subprocess.run(
        [Path(sys.executable).with_name(tool), *argv],
        cwd=ROOT,
        env=environment | {"PVEFLEET_HOSTS": "/nowhere/hosts.toml", "TZ": "Europe/Berlin"},
        capture_output=True,
        text=True,
        timeout=HANG_TIMEOUT_SECONDS,
        check=False,
    )


@pytest.mark.slow
@pytest.mark.parametrize("tool", ["fab", "inv"])
def test_explain_schedule_needs_neither_hosts_toml_nor_a_node(tool: str) -> None:
    result = run(tool, "replication.explain-schedule", "mon..fri 22:00", "--count", "3", "--json")

    assert (result.returncode, result.stderr) == (0, "")
    document = json.loads(result.stdout)
    assert document["meaning"] == "at 22:00 on Monday to Friday"
    assert document["zone"] == "Europe/Berlin (this workstation)"
    assert len(document["runs"]) == 3


@pytest.mark.slow
def test_explain_schedule_warns_about_a_pitfall_and_rejects_invalid_text_with_a_hint() -> None:
    odd = run("fab", "replication.explain-schedule", "24:00", "--zone", "UTC")
    wrong = run("fab", "replication.explain-schedule", "--schedule", "*/60")

    assert odd.returncode == 4
    assert "24:00 is read as minute 24" in odd.stdout
    assert (wrong.returncode, wrong.stdout) == (2, "")
    assert "for every hour write *:00 or hourly" in wrong.stderr


@pytest.mark.slow
def test_explain_schedule_accepts_the_schedule_as_a_named_option() -> None:
    assert "every 15 minutes" in run("fab", "replication.explain-schedule", "--schedule=*/15").stdout


@pytest.mark.slow
def test_explain_schedule_rejects_the_hosts_option() -> None:
    result = run("fab", "-H", "pve01", "replication.explain-schedule", "--schedule", "*/15")

    assert result.returncode == 2
    assert "does not act on nodes" in result.stderr


HERE = Environment({}, interactive=False)


@pytest.mark.parametrize(
    ("text", "zone", "count", "message"),
    [
        (" ", "", "5", "requires a schedule"),
        ("*/15", "", "0", "a number from 1 to 1000"),
        ("*/15", "", "many", "a number from 1 to 1000"),
        ("*/15", "Mars/Olympus", "5", "unknown time zone"),
        ("*/15", "../etc/passwd", "5", "unknown time zone"),
        ("every day", "", "5", "invalid schedule: expected a weekday"),
    ],
)
def test_explain_schedule_rejects_an_invalid_schedule_count_or_time_zone(
    text: str, zone: str, count: str, message: str
) -> None:
    with pytest.raises(UsageError, match=message):
        explain(HERE, text, zone, count)


def test_explain_schedule_ignores_the_zone_option_for_a_utc_schedule() -> None:
    report = explain(HERE, "22:00 UTC", "Europe/Berlin", "2")

    assert report.zone == "UTC (set by the schedule)"
    assert report.clock_changes == ()
    assert report.exit_code is ExitCode.OK


def test_time_zone_is_read_from_tz_or_a_given_name_and_an_invalid_tz_is_tolerated() -> None:
    assert local_zone(Environment({"TZ": ":Asia/Tokyo"}, interactive=False))[0] == "Asia/Tokyo (this workstation)"
    assert local_zone(Environment({"TZ": "no such zone"}, interactive=False))[0]
    assert named_zone("Europe/Berlin")[0] == "Europe/Berlin"
