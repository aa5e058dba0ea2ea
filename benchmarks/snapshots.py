"""`fab snapshot.create` and `snapshot.prune` of 200 guests against the native commands alone, so many at a time."""

from __future__ import annotations

import json
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from benchmarks.commands import BenchError, Command, run, tool
from benchmarks.plan import Plan
from benchmarks.report import Findings, Row, Table, at_most, ratio
from benchmarks.sampling import Sample
from lab.client import Lab
from pvefleet.core.inventory import Policy

_EACH = 50
_FIRST = 1000
_TASK_SECONDS = 0.5
_MOST = 1.15
_SECONDS = 900.0
_MAKE = """\
cd /etc/pve/local/qemu-server
for id in $(seq "$1" "$2"); do
  zfs create -V 1G "rpool/data/vm-$id-disk-0" || exit
  printf 'boot: order=scsi0\\ncores: 1\\nmemory: 512\\nname: many%s\\nscsi0: local-zfs:vm-%s-disk-0,size=1G\\n' \\
    "$id" "$id" >"$id.conf"
done
echo "$3" >/etc/pvelab/durations.json
"""
# After each write to /etc/pve corosync's token goes round 30 times before it rests. Four nodes that share two cores
# spend a quarter of them on that, which genuine ones do not notice.
_RESTS = "corosync-cmapctl -s totem.seqno_unchanged_const u32 3"
_LOOP = 'for id in $(seq "$1" "$2"); do qm snapshot "$id" "$3" >/dev/null || exit; done'
# A task that leaves the machine's cores alone, as one on a genuine node does. Whatever else is asked goes to the lab's.
_ELSEWHERE = """\
cat >/usr/local/sbin/qm <<'end of file' && chmod 755 /usr/local/sbin/qm
#!/bin/sh
[ "$1" = snapshot ] || exec GENUINE "$@"
sleep SECONDS &
printf '\\n[%s]\\nboot: order=scsi0\\nsnaptime: %s\\n' "$3" "$(date +%s)" >>"/etc/pve/local/qemu-server/$2.conf" && wait
end of file
sed -i "s|GENUINE|$3|; s|SECONDS|$4|" /usr/local/sbin/qm
"""
_SIDE_BY_SIDE = 'seq "$1" "$2" | xargs -P "$4" -I ID qm snapshot ID "$3" >/dev/null'


def measure(lab: Lab, _folder: Path, plan: Plan) -> Findings:
    """Take snapshots of all guests by a loop, by as many commands at a time as are allowed, and as the tool does.

    All of it is done on nodes that share this machine's cores, and again with tasks that need none of them.
    """
    guests, nodes = _EACH * len(lab.names), len(lab.names)
    plan.report(f"{guests} guests on {nodes} nodes")
    kinds = ("qmsnapshot", "qmdelsnapshot")
    _on_all(lab, _MAKE, json.dumps(dict.fromkeys(kinds, _TASK_SECONDS)))
    _on_all(lab, _RESTS)
    most = Policy().tasks_per_node
    loop = Row("a `for` loop on every node", Sample((_on_all(lab, _LOOP, "loop"),)), _LOOP)
    here = _rounds(lab, "tool", plan, most=most)
    # What the commands have just taken goes again, one of each guest.
    words = ("--match", "tool0by-hand", "--older-than", "0h", "--apply", "--yes")
    prune = Row(
        "fab snapshot.prune",
        Sample((_fab(lab, "snapshot.prune", *words),)),
        f"fab snapshot.prune {_span(lab)} --match NAME --older-than 0h --apply --yes",
    )
    _on_all(lab, _ELSEWHERE, "/usr/sbin/qm", f"{_TASK_SECONDS:g}")
    elsewhere = _rounds(lab, "own", plan, most=most)

    remark = (
        f"Each native task takes {_TASK_SECONDS:g} s. The first row is the lower bound at this concurrency. In all "
        "rows, corosync holds its token sooner than by default, to save CPU time."
    )
    own = "As above, but the tasks use none of the host's CPU time, as on real nodes."
    title = f"Snapshots of {guests} guests"
    text = f"snapshots of {guests} guests on {nodes} nodes within {_MOST:g} times the limit"
    return Findings(
        (
            Table(title, (here[0], loop, here[1], prune), base=here[0].what, remark=remark),
            Table(f"{title} on nodes with simulated dedicated CPUs", elsewhere, base=elsewhere[0].what, remark=own),
        ),
        (
            at_most(text, ratio(here[1].sample, here[0].sample), _MOST),
            at_most(f"{text}, with simulated dedicated CPUs", ratio(elsewhere[1].sample, elsewhere[0].sample), _MOST),
        ),
    )


def _rounds(lab: Lab, name: str, plan: Plan, *, most: int) -> tuple[Row, Row]:
    """Take snapshots in turns, so many native commands at a time and by the tool, and return both."""
    limits, creates = list[float](), list[float]()
    began = time.monotonic()
    for number in range(plan.rounds):
        plan.report(f"{name}, round {number + 1}")
        limits.append(_on_all(lab, _SIDE_BY_SIDE, f"{name}{number}by-hand", str(most)))
        creates.append(_fab(lab, "snapshot.create", f"{name}{number}", "--yes"))
        if time.monotonic() - began > plan.share or not plan.budget:
            break
    return (
        Row(f"`qm snapshot`, {most} at a time on every node", Sample(tuple(limits)), _SIDE_BY_SIDE),
        Row("fab snapshot.create", Sample(tuple(creates)), f"fab snapshot.create {_span(lab)} NAME --yes"),
    )


def _span(lab: Lab) -> str:
    return f"{_FIRST}-{_FIRST + _EACH * len(lab.names) - 1}"


def _on_all(lab: Lab, text: str, *words: str) -> float:
    """Run a script on all nodes side by side, each for its own guests, and return the seconds until all have ended."""

    def work(number: int) -> None:
        first = _FIRST + number * _EACH
        argv = ["/bin/sh", "-c", text, "bench", str(first), str(first + _EACH - 1), *words]
        status, _, err = lab.exec(lab.names[number], argv, timeout=_SECONDS)
        if status:
            raise BenchError(f"{lab.names[number]}: {err.decode(errors='replace').strip()}")

    began = time.monotonic()
    with ThreadPoolExecutor(len(lab.names)) as pool:
        list(pool.map(work, range(len(lab.names))))
    return time.monotonic() - began


def _fab(lab: Lab, task: str, *words: str) -> float:
    argv = [tool("fab"), task, _span(lab), *words]
    variables = {"PVEFLEET_HOSTS": str(lab.hosts_toml), "PVEFLEET_STATE": str(lab.hosts_toml.parent / "runs")}
    return run(Command(f"fab {task}", argv, variables=variables), seconds=_SECONDS).seconds
