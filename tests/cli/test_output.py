"""Tests for the output formats of a report: ``-o json``, ``-o name`` and the equivalent flags."""

from __future__ import annotations

import json
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from invoke.config import Config

from pvefleet.cli.context import FleetContext
from pvefleet.cli.on_node import empty_fleet
from pvefleet.cli.task import run_and_print
from pvefleet.cli.views.output import Output
from pvefleet.core.errors import ExitCode
from pvefleet.facts.replay import recording
from pvefleet.facts.section import all_sections
from pvefleet.features.access.shell.report import ExecReport
from pvefleet.transport.environment import current_environment
from tests.support.in_memory.world import make_storage_world
from tests.support.waiting import HANG_TIMEOUT_SECONDS

ROOT = Path(__file__).resolve().parents[2]


@pytest.fixture(scope="module")
def replay(tmp_path_factory: pytest.TempPathFactory) -> str:
    world = make_storage_world(3)
    world.vm(100, "pve01", "memory: 64\n", status="running")
    world.vm(102, "pve02", "memory: 64\n[first]\nsnaptime: 1794990000\n", status="running")
    directory = tmp_path_factory.mktemp("replay") / "rec"
    recording.save(world.poll(*all_sections().values()), directory)
    return str(directory)


def run_pvefleet(*argv: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "pvefleet", *argv]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=HANG_TIMEOUT_SECONDS, check=False)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("task", "names"),
    [
        ("cluster.nodes", ["pve01", "pve02", "pve03"]),
        ("guest.list", ["100", "102"]),
        ("snapshot.list", ["102 first"]),
    ],
)
def test_output_format_name_prints_one_name_per_line(replay: str, task: str, names: list[str]) -> None:
    assert run_pvefleet(task, "--replay", replay, "-o", "name").stdout.splitlines() == names


@pytest.mark.slow
def test_json_flag_and_output_format_json_print_the_same_document(replay: str) -> None:
    by_flag = run_pvefleet("guest.list", "--replay", replay, "--json").stdout

    assert run_pvefleet("guest.list", "--replay", replay, "-o", "json").stdout == by_flag
    assert json.loads(by_flag)["guests_total"] == 2


@pytest.mark.slow
def test_output_format_that_a_report_does_not_support_is_a_usage_error(replay: str) -> None:
    refused = run_pvefleet("cluster.status", "--replay", replay, "-o", "name")

    assert (refused.returncode, refused.stdout) == (2, "")
    assert refused.stderr == "error: invalid output format 'name': -o accepts json, wide or html\n"


def test_json_report_includes_the_cluster_name_and_a_timestamp(capsys: pytest.CaptureFixture[str]) -> None:
    report = ExecReport("true", (), ExitCode.OK)
    context = FleetContext(Config(), replace(empty_fleet(current_environment()), cluster="lab"))
    before = current_environment().timestamp()

    for body in (lambda: report, lambda: iter([report])):
        run_and_print(body, context, None, output=Output.JSON)
        printed = json.loads(capsys.readouterr().out)
        assert printed["cluster"] == "lab"
        assert before <= printed["taken_at"] <= current_environment().timestamp()
