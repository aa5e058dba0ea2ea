"""Measure the round trip of a command, and the throughput of a large output, on an open SSH connection."""

from __future__ import annotations

import json
import sys
from pathlib import Path

from benchmarks.commands import Command, run
from benchmarks.other_tools import OtherTools
from benchmarks.plan import Plan
from benchmarks.report import Results, Row, Table
from benchmarks.sampling import Sample
from lab.client import Lab

_MASTER = "ssh with ControlMaster"
_PVEFLEET = "pvefleet"
_TRIPS_PER_ROUND = 20
_TIMEOUT = 120.0


def measure(lab: Lab, directory: Path, plan: Plan) -> Results:
    """Compare the round-trip time and the time for 100 MB of output with OpenSSH's master connection."""
    plan.report("commands on an open connection")
    other_tools = OtherTools(lab, directory, b"true\n")
    config = {
        "hosts": str(lab.hosts_toml),
        "node": lab.names[0],
        "master": other_tools.master(),
        "through": other_tools.through_master(),
        "end": other_tools.through_master("-O", "exit"),
        "trips": _TRIPS_PER_ROUND * plan.rounds,
        "outputs": plan.rounds,
    }
    argv = [sys.executable, "-m", "benchmarks.with_open_connection", json.dumps(config)]
    timings = json.loads(run(Command("benchmarks.with_open_connection", argv), seconds=_TIMEOUT).stdout)
    pvefleet, wrapped, master = (Sample(tuple(timings[key])) for key in ("pvefleet", "wrapped", "master"))
    pvefleet_output, master_output = Sample(tuple(timings["pvefleet_output"])), Sample(tuple(timings["master_output"]))
    trips = (
        Row(_MASTER, master, "ssh -S MASTER NODE true"),
        Row(_PVEFLEET, pvefleet, "node.run(('true',), timeout=10)"),
        Row("ssh with ControlMaster and the wrapper", wrapped, "ssh -S MASTER NODE LINE"),
    )
    outputs = (
        Row(_PVEFLEET, pvefleet_output, "node.run(('head', '-c', '100000000', '/dev/zero'), timeout=60)"),
        Row(_MASTER, master_output, "ssh -S MASTER NODE head -c 100000000 /dev/zero"),
    )
    remark = "pvefleet wraps each command in `timeout`, `env` and two shells to set its timeout and locale."
    return Results(
        (
            Table("Round trip of one command", trips, base=_MASTER, remark=remark),
            Table("100 MB of output", outputs),
        ),
    )
