"""`fab guest.failover` of 50 guests: what it takes beyond the time in which a native command runs on any node."""

from __future__ import annotations

import json
import time
from pathlib import Path

from benchmarks import native
from benchmarks.commands import BenchError, Command, Ran, run, tool
from benchmarks.plan import Plan
from benchmarks.report import Findings, Row, Table, at_most
from benchmarks.sampling import Sample
from lab.client import Lab
from pvefleet.evidence.probe import PROBE_TIMEOUT
from pvefleet.failover.start_steps import STABLE_SECONDS

_GUESTS = 50
_FIRST = 2000
_SPAN = f"{_FIRST}-{_FIRST + _GUESTS - 1}"
_LOST = "pve02"
_MOST = 5.0
_SECONDS = 600.0
_NOTICED_SECONDS = 60.0
_NATIVE = ("qm", "pvesr", "mv")

_CONF = (
    "boot: order=scsi0\\ncores: 1\\nmemory: 16\\nname: shop%s\\nonboot: 1\\nscsi0: local-zfs:vm-%s-disk-0,size=1G\\n"
)
# The guests' node is about to die: it gets their configurations and jobs alone, and must not replicate what it has not.
_GUESTS_MADE = f"""\
systemctl stop pvescheduler
first=$1 last=$2; shift 2
for id in $(seq "$first" "$last"); do
  printf '{_CONF}' "$id" "$id" >"/etc/pve/local/qemu-server/$id.conf" || exit
  printf 'local: %s-0\\n\\ttarget %s\\n\\tschedule */15\\n\\tsource %s\\n\\n' "$id" "$1" "$(uname -n)"
  set -- "$@" "$1"; shift
done >/run/jobs
cat /etc/pve/replication.cfg /run/jobs >/run/all-jobs && cat /run/all-jobs >/etc/pve/replication.cfg
"""
_COPIES_MADE = """\
now=$(date +%s)
for id in $(seq "$1" "$3" "$2"); do
  disk=rpool/data/vm-$id-disk-0
  zfs create -V 1G "$disk" && zfs snapshot "${disk}@__replicate_$id-0_${now}__" || exit
done
"""


def measure(lab: Lab, _folder: Path, plan: Plan) -> Findings:
    """Let a node with 50 guests die, take them over, and count the time in which no native command ran."""
    plan.report(f"failover of {_GUESTS} guests")
    targets = [name for name in lab.names if name != _LOST]
    last = _FIRST + _GUESTS - 1
    for number, node in enumerate(targets):
        _on(lab, node, _COPIES_MADE, str(_FIRST + number), str(last), str(len(targets)))
        native.note(lab, node, *_NATIVE)
    _on(lab, _LOST, _GUESTS_MADE, str(_FIRST), str(last), *targets)
    lab.kill(_LOST)
    _until_missed(lab, targets)

    looked = _fab(lab, "--plan", "--json")
    confirmation = json.loads(looked.stdout)["confirmation"]
    began = native.now()
    done = _fab(lab, "--confirm", confirmation, "--json")
    ended = native.now()
    report = json.loads(done.stdout.splitlines()[-1])
    if len(report["guests"]) != _GUESTS:
        raise BenchError(f"{len(report['guests'])} of {_GUESTS} guests were taken over")
    busy = native.seconds(lab, targets, began, ended)
    own = done.seconds - busy - STABLE_SECONDS
    rows = [
        Row(
            "fab guest.failover --plan",
            Sample((looked.seconds,)),
            f"fab guest.failover --lost {_LOST} --guests {_SPAN} --plan",
        ),
        Row(
            "fab guest.failover",
            Sample((done.seconds,)),
            f"fab guest.failover --lost {_LOST} --guests {_SPAN} --confirm TEXT",
        ),
        Row("of which: native commands", Sample((busy,)), ", ".join(_NATIVE)),
        Row("of which: verifying that the guests keep running", Sample((STABLE_SECONDS,)), ""),
        Row("of which: pvefleet", Sample((own,)), ""),
        Row("included in pvefleet's time: waiting for a sign of life", Sample((PROBE_TIMEOUT,)), ""),
    ]
    remark = "All nodes and pvefleet share the host's cores."
    text = f"failover of {_GUESTS} guests: the tool's own time within {_MOST:g} s"
    return Findings((Table(f"Failover of {_GUESTS} guests", rows, remark=remark),), (at_most(text, own, _MOST, " s"),))


def _until_missed(lab: Lab, targets: list[str]) -> None:
    end = time.monotonic() + _NOTICED_SECONDS
    missed = f"corosync-quorumtool -s | grep -q 'Total votes: *{len(targets)}$'"
    while any(lab.exec(node, ["/bin/sh", "-c", missed])[0] for node in targets):
        if time.monotonic() > end:
            raise BenchError(f"nobody misses {_LOST}")


def _on(lab: Lab, node: str, text: str, *words: str) -> str:
    status, out, err = lab.exec(node, ["/bin/sh", "-c", text, "bench", *words], timeout=_SECONDS)
    if status:
        raise BenchError(f"{node}: {err.decode(errors='replace').strip()}")
    return out.decode()


def _fab(lab: Lab, *words: str) -> Ran:
    argv = [tool("fab"), "guest.failover", "--lost", _LOST, "--guests", _SPAN, *words]
    variables = {"PVEFLEET_HOSTS": str(lab.hosts_toml), "PVEFLEET_STATE": str(lab.hosts_toml.parent / "runs")}
    return run(Command("fab guest.failover", argv, variables=variables), seconds=_SECONDS)
