"""Compare `fab node.drain` of a node with 30 guests with native migrations at the same parallelism."""

from __future__ import annotations

import json
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from benchmarks import native
from benchmarks.commands import BenchError, Command, TimedResult, run, tool
from benchmarks.plan import Plan
from benchmarks.report import Comparison, Results, Row, Table
from benchmarks.sampling import Sample
from lab.client import Lab

_GUESTS = 30
_FIRST_VMID = 4000
_LAST_VMID = _FIRST_VMID + _GUESTS - 1
_NODE = "pve02"
_PARALLEL = 2
"""The number of concurrent migrations from a node, both for pvefleet and for the native commands."""
_TIMEOUT = 1800.0
_STOP_OTHER_GUESTS = """\
for program in qm pct; do
  "$program" list | awk '/ running / { print $1 }' | xargs -r -n 1 "$program" stop || exit
done
"""
_CREATE_GUESTS = """\
for id in $(seq "$1" "$2"); do
  zfs create -V 1G "rpool/data/vm-$id-disk-0" || exit
  printf 'boot: order=scsi0\\ncores: 1\\nmemory: 16\\nname: many%s\\nscsi0: local-zfs:vm-%s-disk-0,size=1G\\n' \\
    "$id" "$id" >"/etc/pve/local/qemu-server/$id.conf" && qm start "$id" || exit
done
"""
_MIGRATE_GUESTS = """\
first=$1 last=$2 parallel=$3; shift 3
for id in $(seq "$first" "$last"); do
  [ ! -e "/etc/pve/local/qemu-server/$id.conf" ] || echo "$id $1"
  set -- "$@" "$1"; shift
done | xargs -r -L 1 -P "$parallel" sh -c 'exec qm migrate "$0" "$1" --online 1 --with-local-disks 1 >/dev/null'
"""


def measure(lab: Lab, _directory: Path, plan: Plan) -> Results:
    """Drain a node with native commands and with pvefleet, and measure the time in which no migration ran."""
    plan.report(f"drain of {_GUESTS} guests")
    _run_on(lab, _NODE, _STOP_OTHER_GUESTS)
    _run_on(lab, _NODE, _CREATE_GUESTS, str(_FIRST_VMID), str(_LAST_VMID))
    # The baseline runs through the wrappers too, so that both sides pay for them.
    native.install_wrappers(lab, _NODE, "qm", "pct")
    rounds = [_round(lab) for _ in range(plan.rounds)]
    by_hand, drain, migrations, rest, undrain = map(Sample, zip(*rounds, strict=True))
    rows = (
        Row(f"`qm migrate`, {_PARALLEL} at a time", by_hand, "qm migrate ID NODE --online 1 --with-local-disks 1"),
        Row("fab node.drain", drain, f"fab node.drain {_NODE} --yes"),
        Row("of which: migrations", migrations, "qm migrate"),
        Row("of which: pvefleet and HA", rest, ""),
        Row("fab node.undrain", undrain, f"fab node.undrain {_NODE} --yes"),
    )
    remark = (
        "The lab has no HA resources, but the drain also enables maintenance mode. Stopped guests stay on the node. "
        "The figure for dedicated CPUs is the native time plus the time in which the drain ran no migration."
    )
    # With dedicated CPUs, the polls would not slow the migrations down.
    dedicated = Sample(tuple(map(sum, zip(by_hand.values, rest.values, strict=True))))
    comparisons = (
        Comparison(f"drain of {_GUESTS} guests", drain, rows[0]),
        Comparison(f"drain of {_GUESTS} guests, calculated for dedicated CPUs", dedicated, rows[0]),
    )
    return Results((Table(f"Drain of {_GUESTS} guests", rows, remark=remark),), comparisons)


def _round(lab: Lab) -> tuple[float, ...]:
    """Empty the node and refill it, first with native commands and then with pvefleet. Return one value per row."""
    others = [name for name in lab.names if name != _NODE]
    native_seconds = _time_migrations(lab, [_NODE], others)
    _time_migrations(lab, others, [_NODE])
    began = native.now()
    drained = _fab(lab, "node.drain")
    busy = native.seconds(lab, [_NODE], began, native.now())
    migrated = {entry["guest"] for entry in json.loads(drained.stdout.splitlines()[-1])["guests"]}
    if migrated != set(range(_FIRST_VMID, _LAST_VMID + 1)):
        raise BenchError(f"{len(migrated)} instead of {_GUESTS} guests were migrated from {_NODE}")
    return native_seconds, drained.seconds, busy, drained.seconds - busy, _fab(lab, "node.undrain").seconds


def _time_migrations(lab: Lab, sources: list[str], targets: list[str]) -> float:
    """Migrate the guests from *sources* to *targets* with `qm migrate`, and return the duration in seconds."""
    arguments = (str(_FIRST_VMID), str(_LAST_VMID), str(_PARALLEL), *targets)
    began = time.monotonic()
    with ThreadPoolExecutor(len(sources)) as pool:
        list(pool.map(lambda source: _run_on(lab, source, _MIGRATE_GUESTS, *arguments), sources))
    return time.monotonic() - began


def _run_on(lab: Lab, node: str, text: str, *arguments: str) -> None:
    status, _, err = lab.exec(node, ["/bin/sh", "-c", text, "bench", *arguments], timeout=_TIMEOUT)
    if status:
        raise BenchError(f"{node}: {err.decode(errors='replace').strip()}")


def _fab(lab: Lab, task: str) -> TimedResult:
    argv = [tool("fab"), task, _NODE, "--yes", "--json"]
    variables = {"PVEFLEET_HOSTS": str(lab.hosts_toml), "PVEFLEET_STATE": str(lab.hosts_toml.parent / "runs")}
    return run(Command(f"fab {task}", argv, variables=variables), seconds=_TIMEOUT)
