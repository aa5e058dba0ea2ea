"""What the agent costs the node that writes the black box for all: the others have less to do."""

from __future__ import annotations

from pathlib import Path

from benchmarks.commands import BenchError, Command, run, tool
from benchmarks.plan import Plan
from benchmarks.report import Findings, Row, Table, at_most
from benchmarks.sampling import Sample
from lab.client import Lab
from pvefleet.agent.installation import UNIT
from pvefleet.facts.black_box import FOLDER

_PERIOD = 300.0
# Five minutes of the timer: twenty ticks, of which one is due. Every process counts, also those that nobody waits for.
_TICKS = f"""\
import ctypes, os, pathlib, subprocess
PR_SET_CHILD_SUBREAPER = 36
ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
box = pathlib.Path("{FOLDER}/blackbox.zip")
before = box.stat().st_mtime
os.utime("{FOLDER}/begun", (0, 0))
for _ in range(20):
    subprocess.run(["/bin/sh", "{FOLDER}/if-due"], check=True)
assert box.stat().st_mtime > before, "the box was not written"
try:
    while True:
        os.wait()
except ChildProcessError:
    print(sum(os.times()[2:4]))
"""


def measure(lab: Lab, _folder: Path, plan: Plan) -> Findings:
    """Install it, play its timer on the first node, and take it away again."""
    size = len(lab.names)
    plan.report(f"the agent on {size} nodes")
    _fab(lab, "node.install")
    try:
        for name in lab.names:
            lab.exec(name, ["systemctl", "stop", f"{UNIT}.timer", f"{UNIT}.service"])
        sample = Sample(tuple(_seconds(lab) for _ in range(min(3, plan.rounds))))
    finally:
        _fab(lab, "node.uninstall")
    rows = (Row("processor time in five minutes", sample, f"sh {FOLDER}/if-due"),)
    remark = "On the node that reads the cluster for all. Not counted: what systemd, corosync and pmxcfs do for it."
    goal = at_most(f"{size} nodes: the agent takes at most 1 % of a processor", 100 * sample.median / _PERIOD, 1, " %")
    return Findings((Table(f"The agent on {size} nodes", rows, remark=remark),), (goal,))


def _seconds(lab: Lab) -> float:
    status, out, err = lab.exec(lab.names[0], ["python3", "-ISc", _TICKS], timeout=120)
    if status:
        raise BenchError((out + err).decode(errors="replace").strip())
    return float(out.split()[-1])


def _fab(lab: Lab, task: str) -> None:
    run(
        Command(f"fab {task}", [tool("fab"), task, "--yes"], variables={"PVEFLEET_HOSTS": str(lab.hosts_toml)}),
        seconds=300,
    )
