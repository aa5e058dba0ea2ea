"""Measure the throughput of the parser for guest configuration files."""

from __future__ import annotations

import time

from benchmarks import worlds
from benchmarks.plan import Plan
from benchmarks.report import Results, Row, Table
from benchmarks.sampling import Sample
from parsers import guest_conf

_FILES = 1000
_SNAPSHOTS = (0, 2, 20)
_MEGA = 1e6


def measure(plan: Plan) -> Results:
    """Parse many generated files, each with different content."""
    plan.report("parsers")
    rows = []
    for snapshots in _SNAPSHOTS:
        texts = [worlds.config(vmid, snapshots) for vmid in range(1001, 1001 + _FILES // (1 + snapshots))]
        megabytes = sum(map(len, texts)) / _MEGA
        rates = tuple(megabytes / _time_parsing(texts) for _ in range(plan.rounds))
        description = f"parsers.guest_conf.read on {len(texts)} files, {megabytes:.2g} MB"
        rows.append(Row(f"guest configurations with {snapshots} snapshots", Sample(rates), description))
    return Results((Table("Parsers", rows, unit="MB/s"),))


def _time_parsing(texts: list[str]) -> float:
    began = time.perf_counter()
    for text in texts:
        guest_conf.read(text)
    return time.perf_counter() - began
