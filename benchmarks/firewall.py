"""Measure how the CPU time of the firewall check grows with a block list, and compare it with release 0.3.0."""

from __future__ import annotations

import sys
import tempfile
from pathlib import Path

from benchmarks.commands import ROOT, Command, run
from benchmarks.plan import Plan
from benchmarks.report import Results, Row, Table
from benchmarks.revision import export
from benchmarks.sampling import Sample

_RELEASE, _COMMIT = "0.3.0", "d05f0d38"
_SMALL, _LARGE = 7_000, 70_000
_WORKLOAD = "benchmarks/firewall_workload.py"
_TIMEOUT = 300.0


def measure(plan: Plan) -> Results:
    """Alternate between this checkout's check with both list sizes, and the release's check with the large list."""
    plan.report("firewall")
    with tempfile.TemporaryDirectory() as directory:
        release = export(_COMMIT, Path(directory, "release"))
        cases = ((ROOT, _SMALL), (ROOT, _LARGE), (release, _LARGE))
        rounds = [[_processor_seconds(*case) for case in cases] for _ in range(plan.rounds)]
    small, large, released = (Sample(values) for values in zip(*rounds, strict=True))
    rows = [
        Row(f"{_SMALL:,} addresses", small, f"{_WORKLOAD} {_SMALL}"),
        Row(f"{_LARGE:,} addresses", large, f"{_WORKLOAD} {_LARGE}"),
        Row(f"{_LARGE:,} addresses in {_RELEASE}", released, f"{_WORKLOAD} {_LARGE}"),
    ]
    remark = "Processor time to parse cluster.fw and check one in-memory node, in a new process."
    return Results((Table("Firewall check with a block list", rows, base=rows[1].name, remark=remark),))


def _processor_seconds(tree: Path, addresses: int) -> float:
    """Run this checkout's workload on the product code of *tree*."""
    argv = [sys.executable, "-P", str(ROOT / _WORKLOAD), str(addresses)]
    command = Command(_WORKLOAD, argv, variables={"PYTHONPATH": str(tree)}, cwd=tree)
    return float(run(command, seconds=_TIMEOUT).stdout)
