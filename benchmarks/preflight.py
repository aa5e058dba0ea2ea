"""`fab cluster.preflight` of nodes that are in no cluster yet: every node asks every other one, over every link."""

from __future__ import annotations

from benchmarks.commands import Command, tool
from benchmarks.labs import running
from benchmarks.plan import Plan
from benchmarks.report import Findings, Row, Table, at_most
from benchmarks.sampling import in_turns

_SMALL, _LARGE = 3, 16
"""Nodes in a quick run, and in a thorough one."""
_JUDGED = frozenset({0, 4, 5})
_LINKS = 2
_SECONDS = 15.0


def measure(plan: Plan) -> Findings:
    """Ask them all, some times."""
    size = _LARGE if plan.rounds > 2 else _SMALL
    ways = size * (size - 1) * _LINKS
    with running(size, plan, blank=True) as (lab, folder):
        plan.report(f"{size} nodes ask one another")
        variables = {"PVEFLEET_HOSTS": str(lab.hosts_toml), "PVEFLEET_STATE": str(folder / "runs")}
        shown = "fab cluster.preflight --json"
        command = Command(
            shown,
            [tool("fab"), *shown.split()[1:]],
            variables=variables,
            good=_JUDGED,
            expected=(b'"heard": true', ways),
        )
        sample = in_turns({"preflight": command}, rounds=plan.rounds, budget=plan.budget)["preflight"]
    goal = at_most(
        f"{size} nodes: `fab cluster.preflight` within {_SECONDS:g} s",
        sample.median if sample.values else None,
        _SECONDS,
        " s",
    )
    row = Row(f"{ways} paths between {size} nodes", sample, shown)
    remark = "Checks names, clocks, ports, keys, latency, and full-size packets in both directions of every link."
    return Findings((Table(f"A preflight of {size} nodes", (row,), remark=remark),), (goal,))
