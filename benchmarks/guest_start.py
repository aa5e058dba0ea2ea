"""Compare `fab guest.start` of 200 guests with `qm start` at the same parallelism."""

from __future__ import annotations

import json
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from benchmarks.commands import BenchError, Command, run, tool
from benchmarks.plan import Plan
from benchmarks.report import Comparison, Results, Row, Table
from benchmarks.sampling import Sample
from lab.client import Lab
from pvefleet.features.guests.steps.start_stop import MAX_PARALLEL

_PER_NODE = 50
_FIRST_VMID = 2000
_TASK_SECONDS = 2.0
_TIMEOUT = 900.0
_CREATE = """\
for id in $(seq "$1" "$2"); do
  printf 'cores: 1\\nmemory: 512\\nname: many%s\\n' "$id" >"/etc/pve/local/qemu-server/$id.conf"
done
echo "$3" >/etc/pvelab/durations.json
"""
_NATIVE = 'seq "$1" "$2" | xargs -P "$3" -I ID qm start ID >/dev/null'
_STOP = 'seq "$1" "$2" | xargs -P 4 -I ID qm stop ID >/dev/null'
_REMOVE = """\
for id in $(seq "$1" "$2"); do rm "/etc/pve/local/qemu-server/$id.conf"; done
rm /etc/pvelab/durations.json
"""


def measure(lab: Lab, _directory: Path, plan: Plan) -> Results:
    """Start all guests alternately with the native command and with pvefleet."""
    guests = _PER_NODE * len(lab.names)
    selector = f"{_FIRST_VMID}-{_FIRST_VMID + guests - 1}"
    variables = {"PVEFLEET_HOSTS": str(lab.hosts_toml), "PVEFLEET_STATE": str(lab.hosts_toml.parent / "runs")}
    start = Command("fab guest.start", [tool("fab"), "guest.start", selector, "--yes"], variables=variables)
    _on_all_nodes(lab, _CREATE, json.dumps({"qmstart": _TASK_SECONDS}))
    native_times, tool_times = list[float](), list[float]()
    began = time.monotonic()
    for number in range(plan.rounds):
        plan.report(f"start {guests} guests, round {number + 1}")
        native_times.append(_on_all_nodes(lab, _NATIVE, str(MAX_PARALLEL)))
        _on_all_nodes(lab, _STOP)
        tool_times.append(run(start, seconds=_TIMEOUT).seconds)
        _on_all_nodes(lab, _STOP)
        if time.monotonic() - began > plan.share or not plan.budget:
            break
    _on_all_nodes(lab, _REMOVE)

    native = Row(f"`qm start`, {MAX_PARALLEL} at a time on every node", Sample(tuple(native_times)), _NATIVE)
    pvefleet = Row("fab guest.start", Sample(tuple(tool_times)), f"fab guest.start {selector} --yes")
    remark = f"Each native task takes {_TASK_SECONDS:g} s. The first row is the lower bound at this concurrency."
    return Results(
        (Table(f"Start of {guests} guests", (native, pvefleet), base=native.name, remark=remark),),
        (Comparison(f"start of {guests} guests", pvefleet.sample, native),),
    )


def _on_all_nodes(lab: Lab, script: str, *arguments: str) -> float:
    """Run a script on all nodes in parallel, each with its first and last VMID. Return the seconds that it took."""

    def work(number: int) -> None:
        first = _FIRST_VMID + number * _PER_NODE
        argv = ["/bin/sh", "-c", script, "bench", str(first), str(first + _PER_NODE - 1), *arguments]
        status, _, error = lab.exec(lab.names[number], argv, timeout=_TIMEOUT)
        if status:
            raise BenchError(f"{lab.names[number]}: {error.decode(errors='replace').strip()}")

    began = time.monotonic()
    with ThreadPoolExecutor(len(lab.names)) as pool:
        list(pool.map(work, range(len(lab.names))))
    return time.monotonic() - began
