"""Measure the round trip of a command, and the throughput of a large output, on an open SSH connection."""

from __future__ import annotations

import json
import sys
from pathlib import Path

from benchmarks.commands import Command, run
from benchmarks.plan import Plan
from benchmarks.report import Findings, Row, Table, at_most, ratio
from benchmarks.rivals import Rivals
from benchmarks.sampling import Sample
from lab.client import Lab

_MASTER = "ssh with ControlMaster"
_OURS = "pvefleet"
_TRIPS_PER_ROUND = 20
_TIMEOUT = 120.0


def measure(lab: Lab, directory: Path, plan: Plan) -> Findings:
    """Compare the round-trip time and the time for 100 MB of output with OpenSSH's master connection."""
    plan.report("commands on an open connection")
    rivals = Rivals(lab, directory, b"true\n")
    config = {
        "hosts": str(lab.hosts_toml),
        "node": lab.names[0],
        "master": rivals.master(),
        "through": rivals.through_master(),
        "end": rivals.through_master("-O", "exit"),
        "trips": _TRIPS_PER_ROUND * plan.rounds,
        "outputs": plan.rounds,
    }
    argv = [sys.executable, "-m", "benchmarks.with_open_connection", json.dumps(config)]
    timings = json.loads(run(Command("benchmarks.with_open_connection", argv), seconds=_TIMEOUT).stdout)
    ours, wrapped, master = (Sample(tuple(timings[key])) for key in ("ours", "wrapped", "master"))
    ours_output, master_output = Sample(tuple(timings["our_output"])), Sample(tuple(timings["master_output"]))
    trips = (
        Row(_MASTER, master, "ssh -S MASTER NODE true"),
        Row(_OURS, ours, "node.run(('true',), timeout=10)"),
        Row("ssh with ControlMaster and the wrapper", wrapped, "ssh -S MASTER NODE LINE"),
    )
    outputs = (
        Row(_OURS, ours_output, "node.run(('head', '-c', '100000000', '/dev/zero'), timeout=60)"),
        Row(_MASTER, master_output, "ssh -S MASTER NODE head -c 100000000 /dev/zero"),
    )
    remark = "pvefleet wraps each command in `timeout`, `env` and two shells to set its timeout and locale."
    goals = (
        at_most("an open connection: at most 3 times the round trip of OpenSSH's master", ratio(ours, master), 3),
        at_most("100 MB of output within 1 s", ours_output.median, 1.0, " s"),
    )
    return Findings(
        (
            Table("Round trip of one command", trips, base=_MASTER, remark=remark),
            Table("100 MB of output", outputs),
        ),
        goals,
    )
