"""Measure the agent's CPU cost on one node over a full rotation, in which the nodes take turns recording.

In its own turn, the node writes the black box for all nodes. In the other turns, another node polls it.
"""

from __future__ import annotations

from pathlib import Path

from benchmarks.commands import BenchError, Command, run, tool
from benchmarks.plan import Plan
from benchmarks.report import Results, Row, Table
from benchmarks.sampling import Sample
from lab.client import Lab
from pvefleet.facts.agent.black_box import FOLDER
from pvefleet.features.agent.installation import UNIT

_PERIOD = 300.0
_TICKS = 20
"""The number of times that the agent's timer fires in one period."""
# The script is a subreaper, so that the CPU time of orphaned processes is counted too.
_TIMER = f"""\
import ctypes, os, subprocess, sys
PR_SET_CHILD_SUBREAPER = 36
ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
for _ in range(int(sys.argv[1])):
    subprocess.run(["/bin/sh", "{FOLDER}/if-due"], check=True)
try:
    while True:
        os.wait()
except ChildProcessError:
    print(sum(os.times()[2:4]))
"""
# The CPU time of a finished login is added to that of sshd, and the time of its orphaned processes to that of PID 1.
_LOGINS = """\
sshd=$(systemctl show -p MainPID --value ssh)
while pgrep -P "$sshd" >/dev/null; do sleep 0.1; done
echo $(($(cut -d ' ' -f 14-17 /proc/$sshd/stat | tr ' ' +) + $(cut -d ' ' -f 16,17 /proc/1/stat | tr ' ' +)))
"""
_HERTZ = 100
_TURNS = 5


def measure(lab: Lab, _directory: Path, plan: Plan) -> Results:
    """Install the agent, simulate its timer for the turns of the first nodes, and uninstall it."""
    size, watched = len(lab.names), lab.names[0]
    plan.report(f"the agent on {size} nodes")
    _fab(lab, "node.install")
    try:
        for name in lab.names:
            lab.exec(name, ["systemctl", "stop", f"{UNIT}.timer", f"{UNIT}.service"])
        turns = [_simulate_period(lab, watched) for _ in lab.names[:_TURNS]]
    finally:
        _fab(lab, "node.uninstall")
    writers, costs = [writer for writer, _ in turns], dict(turns)
    if len(costs) < len(writers) or watched not in costs:
        raise BenchError(f"the nodes did not take turns recording: {', '.join(writers)}")
    own, command = costs.pop(watched), f"sh {FOLDER}/if-due"
    others = Sample(tuple(costs.values()))
    share = 100 * (own + (size - 1) * others.median) / (size * _PERIOD)
    rows = (Row("the node records", Sample((own,)), command), Row("another node records", others, command))
    remark = "One node's CPU time in five minutes, including logins and excluding systemd, corosync and pmxcfs."
    figure = f"agent on {size} nodes: average share of one CPU"
    return Results((Table(f"The agent on {size} nodes", rows, remark=remark),), resource_use={figure: f"{share:.3g} %"})


def _simulate_period(lab: Lab, watched: str) -> tuple[str, float]:
    """Simulate five minutes. Return the node that recorded, and the CPU seconds that were used on *watched*."""
    writer = next(name for name in lab.names if _read_number(lab, name, "cat", f"{FOLDER}/turn") == 0)
    stat_black_box = ("stat", "-c", "%.Y", f"{FOLDER}/blackbox.zip")
    previous_mtime, logins = (
        _read_number(lab, watched, *stat_black_box),
        _read_number(lab, watched, "sh", "-c", _LOGINS),
    )
    lab.exec(writer, ["touch", "-d", "@0", f"{FOLDER}/begun"])
    if writer != watched:
        _read_number(lab, writer, "python3", "-ISc", _TIMER, "1")
    timer = _read_number(lab, watched, "python3", "-ISc", _TIMER, str(_TICKS))
    if _read_number(lab, watched, *stat_black_box) <= previous_mtime:
        raise BenchError(f"{writer} did not write the black box of {watched}")
    return writer, timer + (_read_number(lab, watched, "sh", "-c", _LOGINS) - logins) / _HERTZ


def _read_number(lab: Lab, node: str, *argv: str) -> float:
    status, out, err = lab.exec(node, argv, timeout=120)
    if status:
        raise BenchError((out + err).decode(errors="replace").strip())
    return float(out.split()[-1])


def _fab(lab: Lab, task: str) -> None:
    run(
        Command(f"fab {task}", [tool("fab"), task, "--yes"], variables={"PVEFLEET_HOSTS": str(lab.hosts_toml)}),
        seconds=300,
    )
