"""`fab node.drain` of a node with 30 guests against the native moves alone, as many at a time."""

from __future__ import annotations

import json
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from benchmarks import native
from benchmarks.commands import BenchError, Command, Ran, run, tool
from benchmarks.plan import Plan
from benchmarks.report import Findings, Row, Table
from benchmarks.sampling import Sample
from lab.client import Lab

_GUESTS = 30
_FIRST = 3000
_LAST = _FIRST + _GUESTS - 1
_NODE = "pve02"
_SIDE_BY_SIDE = 2
"""So many leave a node at the same time, by the tool and by hand."""
_SECONDS = 1800.0
_MAKE = """\
for id in $(seq "$1" "$2"); do
  zfs create -V 1G "rpool/data/vm-$id-disk-0" || exit
  printf 'boot: order=scsi0\\ncores: 1\\nmemory: 16\\nname: many%s\\nscsi0: local-zfs:vm-%s-disk-0,size=1G\\n' \\
    "$id" "$id" >"/etc/pve/local/qemu-server/$id.conf" && qm start "$id" || exit
done
"""
_MOVE = """\
first=$1 last=$2 most=$3; shift 3
for id in $(seq "$first" "$last"); do
  [ ! -e "/etc/pve/local/qemu-server/$id.conf" ] || echo "$id $1"
  set -- "$@" "$1"; shift
done | xargs -r -L 1 -P "$most" sh -c 'exec qm migrate "$0" "$1" --online 1 --with-local-disks 1 >/dev/null'
"""


def measure(lab: Lab, _folder: Path, plan: Plan) -> Findings:
    """Empty a node by hand and by the tool, and count the time in which no native move ran."""
    plan.report(f"drain of {_GUESTS} guests")
    others = [name for name in lab.names if name != _NODE]
    _on(lab, _NODE, _MAKE, str(_FIRST), str(_LAST))
    by_hand = _moves(lab, [_NODE], others)
    _moves(lab, others, [_NODE])
    native.note(lab, _NODE, "qm", "pct")
    began = native.now()
    drained = _fab(lab, "node.drain")
    busy = native.seconds(lab, [_NODE], began, native.now())
    gone = {one["guest"] for one in json.loads(drained.stdout.splitlines()[-1])["guests"]}
    if not gone.issuperset(range(_FIRST, _LAST + 1)):
        raise BenchError(f"of {_GUESTS} guests {len(gone)} have left {_NODE}")
    back = _fab(lab, "node.undrain")
    rows = (
        Row(f"`qm migrate`, {_SIDE_BY_SIDE} at a time", Sample((by_hand,)), "qm migrate ID NODE --online 1"),
        Row("fab node.drain", Sample((drained.seconds,)), f"fab node.drain {_NODE} --yes"),
        Row("of which: migrations", Sample((busy,)), "qm migrate, pct migrate"),
        Row("of which: pvefleet and HA", Sample((drained.seconds - busy,)), ""),
        Row("fab node.undrain", Sample((back.seconds,)), f"fab node.undrain {_NODE} --yes"),
    )
    remark = "The node's sample guests migrate too. HA processes a maintenance request in rounds of 10 s."
    return Findings((Table(f"Drain of {_GUESTS} guests", rows, remark=remark),), ())


def _moves(lab: Lab, sources: list[str], targets: list[str]) -> float:
    """Move the guests from some nodes to others by the native command, and return the seconds that it took."""
    words = (str(_FIRST), str(_LAST), str(_SIDE_BY_SIDE), *targets)
    began = time.monotonic()
    with ThreadPoolExecutor(len(sources)) as pool:
        list(pool.map(lambda source: _on(lab, source, _MOVE, *words), sources))
    return time.monotonic() - began


def _on(lab: Lab, node: str, text: str, *words: str) -> None:
    status, _, err = lab.exec(node, ["/bin/sh", "-c", text, "bench", *words], timeout=_SECONDS)
    if status:
        raise BenchError(f"{node}: {err.decode(errors='replace').strip()}")


def _fab(lab: Lab, task: str) -> Ran:
    argv = [tool("fab"), task, _NODE, "--yes", "--json"]
    variables = {"PVEFLEET_HOSTS": str(lab.hosts_toml), "PVEFLEET_STATE": str(lab.hosts_toml.parent / "runs")}
    return run(Command(f"fab {task}", argv, variables=variables), seconds=_SECONDS)
