"""Measure the overhead of `fab guest.failover` for 50 guests: the time in which no node runs a native command."""

from __future__ import annotations

import json
import time
from pathlib import Path

from benchmarks import native
from benchmarks.commands import BenchError, Command, TimedResult, run, tool
from benchmarks.plan import Plan
from benchmarks.report import Comparison, Results, Row, Table
from benchmarks.sampling import Sample
from lab.client import Lab
from pvefleet.cli.evidence.probe import PROBE_TIMEOUT
from pvefleet.features.failover.start_steps import STABLE_SECONDS

_GUESTS = 50
_FIRST_VMID = 2000
_VMID_RANGE = f"{_FIRST_VMID}-{_FIRST_VMID + _GUESTS - 1}"
_LOST = "pve02"
_TIMEOUT = 600.0
_MEMBERSHIP_TIMEOUT = 60.0
_NATIVE = ("qm", "pvesr", "mv")

_CONF = (
    "boot: order=scsi0\\ncores: 1\\nmemory: 16\\nname: shop%s\\nonboot: 1\\nscsi0: local-zfs:vm-%s-disk-0,size=1G\\n"
)
# The node that will fail gets only the guests' configurations and jobs. Its scheduler is stopped, because the disks
# that it would replicate do not exist.
_CREATE_GUESTS = f"""\
systemctl stop pvescheduler
first=$1 last=$2; shift 2
for id in $(seq "$first" "$last"); do
  printf '{_CONF}' "$id" "$id" >"/etc/pve/local/qemu-server/$id.conf" || exit
  printf 'local: %s-0\\n\\ttarget %s\\n\\tschedule */15\\n\\tsource %s\\n\\n' "$id" "$1" "$(uname -n)"
  set -- "$@" "$1"; shift
done >/run/jobs
cat /etc/pve/replication.cfg /run/jobs >/run/all-jobs && cat /run/all-jobs >/etc/pve/replication.cfg
"""
_CREATE_REPLICAS = """\
now=$(date +%s)
for id in $(seq "$1" "$3" "$2"); do
  disk=rpool/data/vm-$id-disk-0
  zfs create -V 1G "$disk" && zfs snapshot "${disk}@__replicate_$id-0_${now}__" || exit
done
"""


def measure(lab: Lab, _directory: Path, plan: Plan) -> Results:
    """Power off a node with 50 guests, fail them over, and measure the time in which no native command ran."""
    plan.report(f"failover of {_GUESTS} guests")
    targets = [name for name in lab.names if name != _LOST]
    last = _FIRST_VMID + _GUESTS - 1
    for number, node in enumerate(targets):
        _run_on(lab, node, _CREATE_REPLICAS, str(_FIRST_VMID + number), str(last), str(len(targets)))
        native.install_wrappers(lab, node, *_NATIVE)
    _run_on(lab, _LOST, _CREATE_GUESTS, str(_FIRST_VMID), str(last), *targets)
    lab.kill(_LOST)
    _wait_for_membership_change(lab, targets)

    planned = _fab(lab, "--plan", "--json")
    confirmation = json.loads(planned.stdout)["confirmation"]
    began = native.now()
    failover = _fab(lab, "--confirm", confirmation, "--json")
    ended = native.now()
    report = json.loads(failover.stdout.splitlines()[-1])
    if len(report["guests"]) != _GUESTS:
        raise BenchError(f"{len(report['guests'])} of {_GUESTS} guests were failed over")
    busy = native.seconds(lab, targets, began, ended)
    overhead = failover.seconds - busy - STABLE_SECONDS
    rows = [
        Row(
            "fab guest.failover --plan",
            Sample((planned.seconds,)),
            f"fab guest.failover --lost {_LOST} --guests {_VMID_RANGE} --plan",
        ),
        Row(
            "fab guest.failover",
            Sample((failover.seconds,)),
            f"fab guest.failover --lost {_LOST} --guests {_VMID_RANGE} --confirm TEXT",
        ),
        Row("of which: native commands", Sample((busy,)), ", ".join(_NATIVE)),
        Row("of which: verifying that the guests keep running", Sample((STABLE_SECONDS,)), ""),
        Row("of which: pvefleet", Sample((overhead,)), ""),
        Row("included in pvefleet's time: waiting for a sign of life", Sample((PROBE_TIMEOUT,)), ""),
    ]
    remark = "The two safety waits are the wait for a sign of life and the verification that the guests keep running."
    baseline = Row("the native commands plus the safety waits", Sample((busy + STABLE_SECONDS + PROBE_TIMEOUT,)), "")
    comparison = Comparison(f"failover of {_GUESTS} guests", rows[1].sample, baseline)
    return Results((Table(f"Failover of {_GUESTS} guests", rows, remark=remark),), (comparison,))


def _wait_for_membership_change(lab: Lab, targets: list[str]) -> None:
    deadline = time.monotonic() + _MEMBERSHIP_TIMEOUT
    check = f"corosync-quorumtool -s | grep -q 'Total votes: *{len(targets)}$'"
    while any(lab.exec(node, ["/bin/sh", "-c", check])[0] for node in targets):
        if time.monotonic() > deadline:
            raise BenchError(f"{_LOST} is still a corosync member after {_MEMBERSHIP_TIMEOUT:g} s")


def _run_on(lab: Lab, node: str, text: str, *arguments: str) -> str:
    status, out, err = lab.exec(node, ["/bin/sh", "-c", text, "bench", *arguments], timeout=_TIMEOUT)
    if status:
        raise BenchError(f"{node}: {err.decode(errors='replace').strip()}")
    return out.decode()


def _fab(lab: Lab, *arguments: str) -> TimedResult:
    argv = [tool("fab"), "guest.failover", "--lost", _LOST, "--guests", _VMID_RANGE, *arguments]
    variables = {"PVEFLEET_HOSTS": str(lab.hosts_toml), "PVEFLEET_STATE": str(lab.hosts_toml.parent / "runs")}
    return run(Command("fab guest.failover", argv, variables=variables), seconds=_TIMEOUT)
