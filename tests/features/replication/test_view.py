"""Tests for the text and JSON output of the replication reports: state labels, line width and schemas."""

from __future__ import annotations

import io
import json
import time
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import jsonschema
import pytest

from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.features.replication.explain_schedule import schedule_report
from pvefleet.features.replication.job_list import replication_list
from pvefleet.features.replication.job_log import replication_log
from pvefleet.features.replication.report import ScheduleReport
from pvefleet.features.replication.schedule_parser import parse
from pvefleet.features.replication.status import replication_report, replication_summary
from pvefleet.features.replication.view import summary_line
from tests.support.in_memory.state.replication import DAY, HOUR, SSH_ERROR_PREFIX
from tests.support.in_memory.world import World, make_storage_world
from tests.support.operation_count import count_operations
from tests.support.report_output import lines_that_must_fit, present

SCHEMAS = Path(__file__).resolve().parents[3] / "docs" / "schemas"
NOW = int(datetime(2026, 3, 28, 12, tzinfo=UTC).timestamp())


def render(report: Any, monkeypatch: pytest.MonkeyPatch, width: int = 80) -> str:
    monkeypatch.setenv("COLUMNS", str(width))
    out = io.StringIO()
    present(report, as_json=False, out=out)
    return out.getvalue()


def cluster_with_every_job_state() -> World:
    world = make_storage_world(4)
    error = f"{SSH_ERROR_PREFIX} 101-0 local-zfs:vm-101-disk-0 --last_sync 0' failed: exit code 255"
    ssh_error = "(remote_prepare_local_job) ssh: connect to host 10.77.0.2 port 22: Connection timed out"
    log = f"start replication job\n{ssh_error}\nend replication job with error: {error}"
    world.job("100-0", "pve02", rate=50, comment="Daten\x1b[2J")
    world.job("101-0", "pve02", synced=None, tried=60, fails=1, error=error, log=log)
    world.job("102-0", "pve02", synced=3 * HOUR)
    world.job("103-0", "pve04", on="pve02", synced=3 * HOUR, tried=60, fails=1, error="x")
    world.job("104-0", "pve02", on="pve04")
    world.job("105-0", "pve02", disable=True, synced=3 * DAY)
    world.job("106-0", "pve02", remove_job="full")
    world.job("107-0", "pve02", exists=False)
    world.job("108-0", "pve01", schedule="mon..fri 8..17:0/15")
    world.job("109-0", "pve02", synced=None, schedule="mon..fri 22")
    world.kill("pve04")
    return world


REPORTS: list[tuple[str, Callable[[ClusterFacts], Any]]] = [
    ("replication.status", replication_report),
    ("replication.list", replication_list),
    ("replication.log", replication_log),
]


def test_the_replication_table_shows_a_label_for_every_job_state(monkeypatch: pytest.MonkeyPatch) -> None:
    printed = render(replication_report(cluster_with_every_job_state().replication()), monkeypatch)

    lines = {line.split()[0]: line for line in printed.splitlines() if line[:1] == "1" and "-0 " in line}
    for job, label in {
        "100-0": "ok",
        "101-0": "failing            none",
        "102-0": "late",
        "103-0": "needs target",
        "104-0": "unknown               ?  ?",
        "105-0": "disabled             3d  -",
        "106-0": "removing",
        "107-0": "no guest",
        "108-0": "cannot run",
        "109-0": "no replica",
    }.items():
        assert label in lines[job]
    assert "10 jobs: " in printed
    assert "due 11-18 08:15" in lines["102-0"], "a late job shows when it was due"


def test_a_wide_replication_table_shows_the_failure_reason(monkeypatch: pytest.MonkeyPatch) -> None:
    printed = render(replication_report(cluster_with_every_job_state().replication()), monkeypatch, 200)

    line = next(line for line in printed.splitlines() if line.startswith("101-0"))
    assert line.endswith("ssh: connect to host 10.77.0.2 port 22: Connection timed out")


@pytest.mark.parametrize("width", [60, 80, 120, 200])
@pytest.mark.parametrize(("command", "build"), REPORTS)
def test_replication_output_fits_the_terminal_without_trailing_blanks_or_escape_codes(
    monkeypatch: pytest.MonkeyPatch, width: int, command: str, build: Callable[[ClusterFacts], Any]
) -> None:
    report = build(cluster_with_every_job_state().replication())
    # A command is never wrapped, so that it can be pasted.
    commands = {command for finding in report.findings for command in finding.commands}
    lines = [line for line in lines_that_must_fit(render(report, monkeypatch, width)) if line.lstrip() not in commands]

    if command != "replication.log":
        assert max(len(line) for line in lines) <= width, command
    assert not [line for line in lines if line != line.rstrip()]
    assert not [line for line in lines if "\x1b" in line], "escape codes in a job comment must not be printed"


def test_replication_log_does_not_wrap_long_lines(monkeypatch: pytest.MonkeyPatch) -> None:
    long = "full send of rpool/data/vm-100-disk-0@" + "x" * 100
    world = make_storage_world(2)
    world.job("100-0", "pve02", log=long)

    assert [line for line in render(replication_log(world.replication()), monkeypatch, 80).splitlines() if long in line]


@pytest.mark.parametrize(("command", "build"), REPORTS)
@pytest.mark.parametrize("dead", [(), ("pve01", "pve02", "pve03")])
def test_replication_json_documents_match_their_schemas(
    command: str, build: Callable[[ClusterFacts], Any], dead: tuple[str, ...]
) -> None:
    world = cluster_with_every_job_state()
    for name in dead:
        world.kill(name)

    validated_document(command, build(world.replication()))


def validated_document(command: str, report: Any) -> dict[str, Any]:
    out = io.StringIO()
    present(report, as_json=True, out=out)
    document: dict[str, Any] = json.loads(out.getvalue())
    schema = json.loads((SCHEMAS / f"{command}.json").read_text())
    jsonschema.Draft202012Validator(schema).validate(document)
    return document


def test_unknown_job_fields_are_null_in_the_replication_status_json(monkeypatch: pytest.MonkeyPatch) -> None:
    document = validated_document(
        "replication.status", replication_report(cluster_with_every_job_state().replication())
    )

    row = next(row for row in document["jobs"] if row["job"] == "104-0")
    unknown = ("running", "last_sync", "lag_seconds", "next_run", "duration_seconds", "fail_count", "target_online")
    assert {key: row[key] for key in unknown} == dict.fromkeys(unknown)
    assert (row["state"], row["next"]) == ("not-seen", "unknown")


def test_the_replication_summary_line_shows_job_counts_and_the_oldest_replica() -> None:
    def line(world: World) -> str:
        facts = world.replication()
        return summary_line(replication_summary(facts)).plain

    assert line(make_storage_world(3)) == "no jobs"
    world = make_storage_world(3)
    world.job("100-0", "pve02")
    assert line(world) == "1 job: 1 ok; oldest replica 5m (100-0)"
    world.job("101-0", "pve02", synced=3 * HOUR)
    assert line(world) == "2 jobs: 1 late, 1 ok; oldest replica 3h (101-0)"
    for name in world.nodes:
        world[name].pmxcfs = "hung"
    assert line(world) == "unknown: replication.cfg could not be read"


def test_replication_status_run_on_one_node_states_that_other_nodes_were_not_checked(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02")

    printed = render(replication_report(world.replication(here="pve01")), monkeypatch)

    assert "from pve01 only" in printed
    assert "No problems found from pve01; the other nodes were not checked." in printed


def test_replication_reports_state_that_there_are_no_jobs_or_no_problems(monkeypatch: pytest.MonkeyPatch) -> None:
    facts = make_storage_world(3).replication()

    assert "\nThere are no replication jobs.\n" in render(replication_list(facts), monkeypatch)
    assert render(replication_log(facts), monkeypatch) == "There are no replication jobs.\n"
    assert "No problems found." in render(replication_report(facts), monkeypatch)


def explain_schedule(schedule: str) -> ScheduleReport:
    return schedule_report(
        parse(schedule),
        "Europe/Berlin",
        ZoneInfo("Europe/Berlin"),
        now=NOW,
        count=3,
        taken_at="2026-03-28T12:00:00Z",
    )


def test_explain_schedule_prints_the_next_runs_and_the_daylight_saving_changes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    lines = render(explain_schedule("2:30"), monkeypatch).splitlines()

    assert lines[:3] == ["Schedule   2:30", "Meaning    at 02:30 every day", "Time zone  Europe/Berlin"]
    assert "2026-03-30 02:30:00+02:00  Monday     2026-03-30 00:30:00+00:00  1d 12h" in lines
    assert "2026-03-29 03:00    +1h  03-28 02:30      03-30 02:30  1d 23h         1d" in lines


def test_explain_schedule_prints_warnings_before_the_next_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    report = explain_schedule("mon..fri 22")

    printed = render(report, monkeypatch)

    assert int(report.exit_code) == 4
    assert printed.index("WARNING  ") < printed.index("NEXT RUNS")
    assert "This schedule has no future runs." in render(explain_schedule("2019-03-12"), monkeypatch)


@pytest.mark.parametrize("schedule", ["2:30", "mon..fri 22", "2019-03-12", "*/15 UTC"])
@pytest.mark.parametrize("width", [60, 80, 200])
def test_explain_schedule_output_fits_the_terminal_and_matches_its_schema(
    monkeypatch: pytest.MonkeyPatch, schedule: str, width: int
) -> None:
    lines = render(explain_schedule(schedule), monkeypatch, width).splitlines()

    assert max(len(line) for line in lines) <= width
    validated_document("replication.explain-schedule", explain_schedule(schedule))


@pytest.mark.slow
def test_the_cost_of_printing_replication_status_grows_linearly_with_the_job_count(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def operations(jobs: int) -> int:
        world = make_storage_world(4)
        for n in range(jobs):
            world.job(f"{1000 + n}-0", "pve02")
        report = replication_report(world.replication())
        assert render(report, monkeypatch).count("*/15") == jobs
        return count_operations(lambda: render(report, monkeypatch))

    assert operations(1000) <= 12 * operations(100)


def test_run_times_are_shown_in_the_operators_time_zone(monkeypatch: pytest.MonkeyPatch) -> None:
    report = replication_report(cluster_with_every_job_state().replication())
    try:
        with monkeypatch.context() as patch:
            patch.setenv("TZ", "JST-9")
            time.tzset()
            printed = render(report, patch)
    finally:
        time.tzset()

    assert "due 11-18 17:15" in printed
    assert "last successful run: 2026-11-18 17:06:40 JST" in printed
