"""Compare `fab snapshot.create` and `snapshot.prune` of 200 guests with native commands at the same parallelism."""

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
from pvefleet.core.inventory import Policy

_PER_NODE = 50
_FIRST_VMID = 1000
_TASK_SECONDS = 0.5
_TIMEOUT = 900.0
_CREATE_GUESTS = """\
cd /etc/pve/local/qemu-server
for id in $(seq "$1" "$2"); do
  zfs create -V 1G "rpool/data/vm-$id-disk-0" || exit
  printf 'boot: order=scsi0\\ncores: 1\\nmemory: 512\\nname: many%s\\nscsi0: local-zfs:vm-%s-disk-0,size=1G\\n' \\
    "$id" "$id" >"$id.conf"
done
echo "$3" >/etc/pvelab/durations.json
"""
# After each write to /etc/pve, corosync's token rotates 30 times before it is held. Four nodes that share two cores
# spend a quarter of their CPU time on that, whereas the cost is negligible on real nodes.
_HOLD_TOKEN_SOONER = "corosync-cmapctl -s totem.seqno_unchanged_const u32 3"
_LOOP = 'for id in $(seq "$1" "$2"); do qm snapshot "$id" "$3" >/dev/null || exit; done'
# This `qm snapshot` uses none of the workstation's CPU time, like a task on a real node. Other subcommands are passed
# to the lab's `qm`.
_INSTALL_SLEEPING_QM = """\
cat >/usr/local/sbin/qm <<'end of file' && chmod 755 /usr/local/sbin/qm
#!/bin/sh
[ "$1" = snapshot ] || exec ORIGINAL "$@"
sleep SECONDS &
printf '\\n[%s]\\nboot: order=scsi0\\nsnaptime: %s\\n' "$3" "$(date +%s)" >>"/etc/pve/local/qemu-server/$2.conf" && wait
end of file
sed -i "s|ORIGINAL|$3|; s|SECONDS|$4|" /usr/local/sbin/qm
"""
_PARALLEL_SNAPSHOTS = 'seq "$1" "$2" | xargs -P "$4" -I ID qm snapshot ID "$3" >/dev/null'


def measure(lab: Lab, _directory: Path, plan: Plan) -> Results:
    """Snapshot all guests with a loop, with parallel native commands, and with pvefleet.

    The comparison runs first on nodes that share the workstation's cores, and then with tasks that use no CPU time.
    """
    guests, nodes = _PER_NODE * len(lab.names), len(lab.names)
    plan.report(f"{guests} guests on {nodes} nodes")
    kinds = ("qmsnapshot", "qmdelsnapshot")
    _on_all(lab, _CREATE_GUESTS, json.dumps(dict.fromkeys(kinds, _TASK_SECONDS)))
    _on_all(lab, _HOLD_TOKEN_SOONER)
    parallel = Policy().tasks_per_node
    loop = Row("a `for` loop on every node", Sample((_on_all(lab, _LOOP, "loop"),)), _LOOP)
    shared = _rounds(lab, "tool", plan, parallel=parallel)
    # Prune one snapshot of each guest, which the native commands have just created.
    arguments = ("--match", "tool0by-hand", "--older-than", "0h", "--apply", "--yes")
    prune = Row(
        "fab snapshot.prune",
        Sample((_fab(lab, "snapshot.prune", *arguments),)),
        f"fab snapshot.prune {_vmid_range(lab)} --match NAME --older-than 0h --apply --yes",
    )
    _on_all(lab, _INSTALL_SLEEPING_QM, "/usr/sbin/qm", f"{_TASK_SECONDS:g}")
    dedicated = _rounds(lab, "own", plan, parallel=parallel)

    remark = (
        f"Each native task takes {_TASK_SECONDS:g} s. The first row is the lower bound at this concurrency. In all "
        "rows, corosync holds its token sooner than by default, to save CPU time."
    )
    dedicated_remark = "As above, but the tasks use none of the host's CPU time, as on real nodes."
    title = f"Snapshots of {guests} guests"
    operation = f"snapshots of {guests} guests"
    return Results(
        (
            Table(title, (shared[0], loop, shared[1], prune), base=shared[0].name, remark=remark),
            Table(
                f"{title} on nodes with simulated dedicated CPUs",
                dedicated,
                base=dedicated[0].name,
                remark=dedicated_remark,
            ),
        ),
        (
            Comparison(operation, shared[1].sample, shared[0]),
            Comparison(f"{operation}, with simulated dedicated CPUs", dedicated[1].sample, dedicated[0]),
        ),
    )


def _rounds(lab: Lab, name: str, plan: Plan, *, parallel: int) -> tuple[Row, Row]:
    """Take snapshots alternately with parallel native commands and with pvefleet, and return a row for each."""
    native_times, tool_times = list[float](), list[float]()
    for number in range(plan.rounds):
        plan.report(f"snapshot series {name!r}, round {number + 1}")
        native_times.append(_on_all(lab, _PARALLEL_SNAPSHOTS, f"{name}{number}by-hand", str(parallel)))
        tool_times.append(_fab(lab, "snapshot.create", f"{name}{number}", "--yes"))
    return (
        Row(f"`qm snapshot`, {parallel} at a time on every node", Sample(tuple(native_times)), _PARALLEL_SNAPSHOTS),
        Row("fab snapshot.create", Sample(tuple(tool_times)), f"fab snapshot.create {_vmid_range(lab)} NAME --yes"),
    )


def _vmid_range(lab: Lab) -> str:
    return f"{_FIRST_VMID}-{_FIRST_VMID + _PER_NODE * len(lab.names) - 1}"


def _on_all(lab: Lab, text: str, *arguments: str) -> float:
    """Run a script on all nodes in parallel, each with its first and last VMID. Return the duration in seconds."""

    def work(number: int) -> None:
        first = _FIRST_VMID + number * _PER_NODE
        argv = ["/bin/sh", "-c", text, "bench", str(first), str(first + _PER_NODE - 1), *arguments]
        status, _, err = lab.exec(lab.names[number], argv, timeout=_TIMEOUT)
        if status:
            raise BenchError(f"{lab.names[number]}: {err.decode(errors='replace').strip()}")

    began = time.monotonic()
    with ThreadPoolExecutor(len(lab.names)) as pool:
        list(pool.map(work, range(len(lab.names))))
    return time.monotonic() - began


def _fab(lab: Lab, task: str, *arguments: str) -> float:
    argv = [tool("fab"), task, _vmid_range(lab), *arguments]
    variables = {"PVEFLEET_HOSTS": str(lab.hosts_toml), "PVEFLEET_STATE": str(lab.hosts_toml.parent / "runs")}
    return run(Command(f"fab {task}", argv, variables=variables), seconds=_TIMEOUT).seconds
