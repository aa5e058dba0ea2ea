"""Compare `fab guest.restore` of 50 deleted guests with `qmrestore` and `pct restore` at the same parallelism."""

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
from lab.node import SHARED_DIRECTORY
from pvefleet.features.recovery.guest_restore.options import DEFAULT_PARALLEL

_VMIDS = range(3000, 3050)
_TASK_SECONDS = 10.0
"""The time to restore 1 GB at 100 MB/s. The longer a restore takes, the less pvefleet's fixed overhead matters."""
_TIMEOUT = 900.0
_STORAGE = "bench-backups"
_DIRECTORY = f"{SHARED_DIRECTORY}/{_STORAGE}"
_ADD_STORAGE = (
    f"cp /etc/pve/storage.cfg /root && pvesm add dir {_STORAGE} --path {_DIRECTORY} --shared 1 --content backup"
)
_REMOVE_STORAGE = f"cp /root/storage.cfg /etc/pve && rm -r {_DIRECTORY}"
_BACK_UP = f"""\
for id; do
  if [ $((id % 5)) = 0 ]; then pct create "$id" local:vztmpl/debian.tar.zst --memory 128 --rootfs local-zfs:1
  else qm create "$id" --name "many$id" --memory 128 --scsi0 local-zfs:1
  fi || exit
done
vzdump "$@" --storage {_STORAGE} || exit
echo '{json.dumps({"qmrestore": _TASK_SECONDS, "vzrestore": _TASK_SECONDS})}' >/etc/pvelab/durations.json
"""
_NATIVE = f"""\
printf '%s\\n' "$@" | xargs -P {DEFAULT_PARALLEL} -I ID sh -c 'set -- {_DIRECTORY}/dump/vzdump-*-ID-*.zst
case $1 in *-lxc-*) exec pct restore ID "$1" --storage local-zfs ;; *) exec qmrestore "$1" ID ;; esac'
"""
_DESTROY = f"""\
for file in /etc/pve/local/*/{_VMIDS[0] // 100}??.conf; do
  [ -e "$file" ] || continue
  id=$(basename "$file" .conf)
  case $file in */lxc/*) pct destroy "$id" ;; *) qm destroy "$id" ;; esac >/dev/null || exit
  echo "$id"
done
"""


def measure(lab: Lab, _directory: Path, plan: Plan) -> Results:
    """Restore all guests alternately with the native commands and with pvefleet."""
    selector = f"{_VMIDS[0]}-{_VMIDS[-1]}"
    arguments = ["guest.restore", selector, "--parallel", str(DEFAULT_PARALLEL), "--start", "none", "--yes"]
    variables = {"PVEFLEET_HOSTS": str(lab.hosts_toml), "PVEFLEET_STATE": str(lab.hosts_toml.parent / "runs")}
    restore = Command("fab guest.restore", [tool("fab"), *arguments], variables=variables)
    _on_node(lab, 0, _ADD_STORAGE)
    _on_all_nodes(lab, _BACK_UP)
    _destroy_guests(lab)
    native_times, tool_times = list[float](), list[float]()
    began = time.monotonic()
    for number in range(plan.rounds):
        plan.report(f"restore {len(_VMIDS)} guests, round {number + 1}")
        started = time.monotonic()
        _on_all_nodes(lab, _NATIVE)
        native_times.append(time.monotonic() - started)
        _destroy_guests(lab)
        tool_times.append(run(restore, seconds=_TIMEOUT).seconds)
        placed = _destroy_guests(lab)
        plan.report(f"native {native_times[-1]:.1f} s, pvefleet {tool_times[-1]:.1f} s; guests on each node: {placed}")
        if time.monotonic() - began > plan.share or not plan.budget:
            break
    _on_all_nodes(lab, "rm /etc/pvelab/durations.json")
    _on_node(lab, 0, _REMOVE_STORAGE)

    label = f"native restores, {DEFAULT_PARALLEL} at a time on every node"
    native = Row(label, Sample(tuple(native_times)), f"xargs -P {DEFAULT_PARALLEL} with qmrestore or pct restore")
    pvefleet = Row("fab guest.restore", Sample(tuple(tool_times)), f"fab {' '.join(arguments)}")
    remark = (
        f"Each native restore takes {_TASK_SECONDS:g} s. pvefleet's time includes the search for the backups and their "
        "configurations. The lab's archives are tiny."
    )
    return Results(
        (Table(f"Restore of {len(_VMIDS)} guests", (native, pvefleet), base=native.name, remark=remark),),
        (Comparison(f"restore of {len(_VMIDS)} guests", pvefleet.sample, native),),
    )


def _destroy_guests(lab: Lab) -> list[int]:
    """Destroy the guests, and return how many each node had. Raise BenchError unless all of them existed."""
    counts = [len(output.split()) for output in _on_all_nodes(lab, _DESTROY)]
    if sum(counts) != len(_VMIDS):
        raise BenchError(f"only {sum(counts)} of {len(_VMIDS)} guests exist")
    return counts


def _on_all_nodes(lab: Lab, script: str) -> list[bytes]:
    with ThreadPoolExecutor(len(lab.names)) as pool:
        return list(pool.map(lambda number: _on_node(lab, number, script), range(len(lab.names))))


def _on_node(lab: Lab, number: int, script: str) -> bytes:
    """Run a script on one node, with its share of the VMIDs as arguments, and return its output."""
    argv = ["/bin/sh", "-c", script, "bench", *map(str, _VMIDS[number :: len(lab.names)])]
    status, output, error = lab.exec(lab.names[number], argv, timeout=_TIMEOUT)
    if status:
        raise BenchError(f"{lab.names[number]}: {error.decode(errors='replace').strip()}")
    return output
