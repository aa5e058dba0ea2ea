"""Measure how long a new process takes to list the tasks, and which libraries it imports."""

from __future__ import annotations

import sys
from pathlib import Path

from benchmarks.commands import Command, run, tool
from benchmarks.other_tools import short_temp_directory
from benchmarks.plan import Plan
from benchmarks.report import Results, Row, Table
from benchmarks.sampling import run_alternately

_STOCK = "fab --list with an empty fabfile"
_PVEFLEET = "fab --list"
_TYPED = "fab cluster.join "
_HEAVY = ("fabric", "paramiko", "jc")
_FACTOR = 4
"""Startup is fast, so it is measured this many times more often than the other benchmarks."""


def measure(plan: Plan) -> Results:
    """Measure ``--list`` of ``fab`` and ``inv``, and the completion of a node name."""
    plan.report("fab --list, inv --list")
    with short_temp_directory() as name:
        empty = Path(name)
        (empty / "fabfile.py").write_text("")
        commands = {
            # Fabric exits with code 1 if there are no tasks to list.
            _STOCK: Command(
                "cd EMPTY; fab --list", [tool("fab"), "--list"], cwd=empty, ok_exit_codes=frozenset({0, 1})
            ),
            _PVEFLEET: Command("fab --list", [tool("fab"), "--list"]),
            "inv --list": Command("inv --list", [tool("inv"), "--list"]),
            "completion": Command(f"fab --complete -- '{_TYPED}'", [tool("fab"), "--complete", "--", _TYPED]),
        }
        samples = run_alternately(commands, rounds=plan.rounds * _FACTOR, budget=plan.budget)
    rows = [Row(name, samples[name], command.command_line) for name, command in commands.items()]
    loaded = ", ".join(_imported_heavy_libraries()) or "none"
    figure = "`inv --list`: which of fabric, paramiko and jc are loaded"
    return Results((Table("Startup", rows, base=_STOCK),), resource_use={figure: loaded})


def _imported_heavy_libraries() -> list[str]:
    """Return which of the heavy libraries ``inv --list`` imports."""
    listing = Command("inv --list", [sys.executable, "-X", "importtime", tool("inv"), "--list"])
    lines = run(listing, seconds=30).stderr.decode().splitlines()
    packages = {line.rpartition("|")[2].strip().partition(".")[0] for line in lines if line.startswith("import time:")}
    return [name for name in _HEAVY if name in packages]
