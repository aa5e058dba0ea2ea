"""Measure complete report commands on large clusters, with generated recordings instead of nodes."""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from benchmarks import worlds
from benchmarks.commands import Command, tool
from benchmarks.other_tools import short_temp_directory
from benchmarks.plan import Plan
from benchmarks.report import Results, Row, Table, peak_memory
from benchmarks.sampling import run_alternately

_REPORT_EXIT_CODES = frozenset({0, 4, 5})
_NODES = 16


@dataclass(frozen=True, slots=True)
class _Report:
    """A report to measure on a large cluster.

    Attributes:
        name: the report's name.
        argv: the command, to which the recording's directory is appended.
        size: a description of the cluster's size.
        record: writes the recording to a directory.
        marker: a byte string that the output contains for each item.
        items: the expected number of items.
        reports_memory: list the peak memory under "Resource use".
    """

    name: str
    argv: tuple[str | Path, ...]
    size: str
    record: Callable[[Path], None]
    marker: bytes
    items: int
    reports_memory: bool = False


def _replay_argv(task: str) -> tuple[str | Path, ...]:
    return (tool("fab"), task, "--json", "--replay")


def _snapshots(directory: Path) -> None:
    worlds.snapshots(directory, nodes=_NODES, guests=5000, each=2)


def _logs(per_node: int) -> _Report:
    return _Report(
        "cluster.logs",
        (tool("fab"), "cluster.logs", "--lines", str(per_node), "--json", "--replay"),
        f"{5 * per_node:,} messages of 5 nodes",
        lambda directory: worlds.journals(directory, nodes=5, messages=per_node),
        b'"message"',
        5 * per_node,
        reports_memory=True,
    )


_REPORTS = (
    _Report(
        "replication.status",
        _replay_argv("replication.status"),
        f"1,000 jobs on {_NODES} nodes",
        lambda directory: worlds.replication_jobs(directory, nodes=_NODES, jobs=1000),
        b'"target"',
        1000,
    ),
    _Report(
        "ha.status",
        _replay_argv("ha.status"),
        f"1,000 services on {_NODES} nodes",
        lambda directory: worlds.ha_services(directory, nodes=_NODES, services=1000),
        b'"sid"',
        1000,
    ),
    _Report(
        "ha.what-if",
        (tool("fab"), "ha.what-if", "--lost", "pve02", "--json", "--replay"),
        f"5,000 guests on {_NODES} nodes",
        lambda directory: worlds.guests_under_ha(directory, nodes=_NODES, guests=5000),
        b'"sid"',
        5000,
    ),
    _Report(
        "reading",
        (sys.executable, "-m", "benchmarks.read_recording"),
        f"10,000 snapshots of 5,000 guests on {_NODES} nodes",
        _snapshots,
        b"daily",
        10000,
    ),
    _Report(
        "snapshot.list",
        _replay_argv("snapshot.list"),
        f"10,000 snapshots of 5,000 guests on {_NODES} nodes",
        _snapshots,
        b'"daily',
        10000,
    ),
    _logs(10_000),
    _logs(100_000),
)


def measure(plan: Plan) -> Results:
    """Generate each recording, and time the report that is produced from it."""
    rows: list[Row] = []
    memory: dict[str, str] = {}
    with short_temp_directory() as name:
        for report in _REPORTS:
            plan.report(f"{report.name}: {report.size}")
            directory = Path(name) / str(len(rows))
            report.record(directory)
            command = _command(report, directory)
            sample = run_alternately({report.name: command}, rounds=plan.rounds, budget=plan.budget)[report.name]
            rows.append(Row(f"{report.name}: {report.size}", sample, command.command_line))
            if report.reports_memory:
                memory[f"{report.name}, {report.size}: peak memory"] = peak_memory(sample)
    remark = "Total process time, with the nodes' output read from generated recordings."
    return Results((Table("Large clusters", rows, remark=remark),), resource_use=memory)


def _command(report: _Report, directory: Path) -> Command:
    command_line = " ".join([*(str(argument).rpartition("/")[2] for argument in report.argv), "RECORDING"])
    return Command(
        command_line,
        [*report.argv, directory],
        ok_exit_codes=_REPORT_EXIT_CODES,
        expected=(report.marker, report.items),
    )
