"""Measure `fab cluster.preflight` on standalone nodes, where each node probes every other node on every link."""

from __future__ import annotations

from benchmarks.commands import Command, tool
from benchmarks.labs import running
from benchmarks.plan import Plan
from benchmarks.report import Results, Row, Table
from benchmarks.sampling import run_alternately

_SMALL, _LARGE = 3, 16
"""The number of nodes in a quick run and in a full run."""
_REPORT_EXIT_CODES = frozenset({0, 4, 5})
_LINKS = 2


def measure(plan: Plan) -> Results:
    """Run the preflight on all nodes several times."""
    size = _LARGE if plan.rounds > 2 else _SMALL
    paths = size * (size - 1) * _LINKS
    with running(size, plan, blank=True) as (lab, directory):
        plan.report(f"cluster.preflight on {size} nodes")
        variables = {"PVEFLEET_HOSTS": str(lab.hosts_toml), "PVEFLEET_STATE": str(directory / "runs")}
        command_line = "fab cluster.preflight --json"
        command = Command(
            command_line,
            [tool("fab"), *command_line.split()[1:]],
            variables=variables,
            ok_exit_codes=_REPORT_EXIT_CODES,
            expected=(b'"heard": true', paths),
        )
        sample = run_alternately({"preflight": command}, rounds=plan.rounds, budget=plan.budget)["preflight"]
    row = Row(f"{paths} paths between {size} nodes", sample, command_line)
    remark = "Checks names, clocks, ports, keys, latency, and full-size packets in both directions of every link."
    return Results((Table(f"A preflight of {size} nodes", (row,), remark=remark),))
