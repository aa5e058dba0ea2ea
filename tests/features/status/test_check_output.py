"""Tests for the output options of ``cluster.check``: parsing, conflicts and the printed text."""

from __future__ import annotations

import io
import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from invoke import Collection, Config
from invoke.exceptions import Exit
from invoke.parser.argument import Argument

from fabfile import cluster
from pvefleet.cli.command_line import parser_for, rewrite_for_invoke
from pvefleet.cli.context import FleetContext
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.on_node import replay_fleet
from pvefleet.core.errors import InventoryError
from pvefleet.facts.replay import recording
from pvefleet.features.status import check_command
from pvefleet.features.status.check import check_report, checked_sections
from pvefleet.features.status.metrics import metrics_text
from pvefleet.features.status.metrics_command import alert_rules
from pvefleet.transport.environment import Environment
from tests.support.fleets import fleet_of
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World, make_storage_world
from tests.support.report_output import present

Capture = pytest.CaptureFixture[str]


def run(fleet: Fleet, capsys: Capture, **options: Any) -> tuple[int, str, str]:
    """Run the task and return its exit code, standard output and standard error."""
    try:
        code = int(cluster.check(FleetContext(Config(), fleet), **options))
    except Exit as ended:
        code = ended.code
    return code, *capsys.readouterr()


def replayed(world: World, directory: Path) -> Fleet:
    recording.save(world.poll(*checked_sections()), directory / "recording")
    return replay_fleet(Environment({}, interactive=False), directory / "recording")


def with_dead_node() -> World:
    world = World(3)
    world.kill("pve02")
    return world


@pytest.mark.parametrize(
    ("line", "value"),
    [
        ("", None),
        ("--prometheus", "-"),
        ("--prometheus -", "-"),
        ("--prometheus --only LNK", "-"),
        ("--prometheus -owide", "-"),
        ("--prometheus --replay=directory", "-"),
        ("--prometheus pve.prom --only LNK", "pve.prom"),
        ("--prometheus=pve.prom", "pve.prom"),
    ],
)
def test_the_file_argument_of_the_prometheus_option_is_optional(line: str, value: str | None) -> None:
    tasks = Collection(cluster.check)

    tokens = rewrite_for_invoke(["check", *line.split()], tasks, [Argument(names=("H",))])

    (parsed,) = parser_for(tokens, tasks).parse_argv(tokens)
    assert parsed.as_kwargs["prometheus"] == value


@pytest.mark.parametrize(
    "options",
    [
        {"prometheus": "-", "nagios": True},
        {"prometheus": "-", "json": True},
        {"prometheus": "-", "quiet": True},
        {"quiet": True, "nagios": True},
        {"quiet": True, "output": "json"},
        {"prometheus": ""},
    ],
)
def test_conflicting_output_options_of_cluster_check_are_a_usage_error(
    options: dict[str, Any], capsys: Capture
) -> None:
    code, out, err = run(fleet_of(World(3)), capsys, **options)

    assert (code, out) == (2, "")
    assert f"--{next(iter(options))}" in err


def test_check_quiet_prints_nothing_if_all_findings_are_informational(tmp_path: Path, capsys: Capture) -> None:
    world = make_storage_world(3)
    world.vm(102, "pve01", "scsi0: local-zfs:vm-102-disk-0\n")
    world.job("100-0", "pve02")
    fleet = replayed(world, tmp_path)
    assert json.loads(run(fleet, capsys, json=True)[1])["findings"]

    assert run(fleet, capsys, quiet=True) == (0, "", "")


def test_check_quiet_prints_the_report_if_there_is_a_problem(capsys: Capture) -> None:
    code, out, _ = run(fleet_of(with_dead_node()), capsys, quiet=True)

    assert code == 5
    assert "NOD-E-0001" in out


def test_check_prometheus_prints_the_metrics_of_a_recording_without_line_wrapping(
    tmp_path: Path, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "20")
    fleet = replayed(with_dead_node(), tmp_path)
    facts = fleet.facts(*checked_sections())

    assert run(fleet, capsys, prometheus="-") == (5, metrics_text(facts, check_report(facts)), "")


def test_check_prometheus_with_a_file_prints_the_report_only_with_quiet(tmp_path: Path, capsys: Capture) -> None:
    path = tmp_path / "pve.prom"

    assert run(fleet_of(with_dead_node()), capsys, prometheus=str(path)) == (5, "", "")
    assert 'code="NOD-E-0001"' in path.read_text()
    assert "NOD-E-0001" in run(fleet_of(with_dead_node()), capsys, prometheus=str(path), quiet=True)[1]


def test_check_prometheus_fails_if_the_metrics_file_cannot_be_written(tmp_path: Path, capsys: Capture) -> None:
    path = tmp_path / "missing" / "pve.prom"

    code, out, err = run(fleet_of(World(3)), capsys, prometheus=str(path))

    assert (code, out) == (1, "")
    assert f"cannot write the metrics to {path}: No such file or directory" in " ".join(err.split())


def test_check_nagios_prints_the_same_status_line_and_details_as_its_json(
    capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Environment, "clock", lambda _environment: NOW)
    code, out, _ = run(fleet_of(with_dead_node()), capsys, nagios=True)
    document = json.loads(run(fleet_of(with_dead_node()), capsys, nagios=True, json=True)[1])

    assert code == document["exit_code"] == 2
    assert out.splitlines() == [document["line"], *document["details"]]


def test_the_prometheus_alert_rules_are_printed_unchanged() -> None:
    out = io.StringIO()

    present(alert_rules(), out=out, width=40)

    assert out.getvalue() == Path(check_command.__file__).with_name("prometheus-alerts.yml").read_text()


def test_cluster_check_run_on_a_node_uses_the_installed_waivers_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def no_hosts_toml(environment: Environment) -> Path:
        raise InventoryError("no hosts.toml")

    path = tmp_path / "waivers.toml"
    path.write_text('[[waiver]]\ncode = "NOD-E-0001"\nowner = "ops"\nreason = "repair"\nexpires = 2099-01-01\n')
    monkeypatch.setattr(check_command, "WAIVERS_FILE", str(path))
    monkeypatch.setattr(check_command, "require_hosts_toml", no_hosts_toml)
    fleet = fleet_of(with_dead_node())

    assert check_command.run_checks(replace(fleet, origin_node="pve01"))[1].waived
    assert not check_command.run_checks(fleet)[1].waived
