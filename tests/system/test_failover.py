"""A node dies with its guests: failover, the node's return, salvage, failback. Judged by what stands on the disks."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.waiting import wait_for_script
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

LOST = {101: "pve03", 102: "pve03", 104: "pve01"}
"""The guests of pve02 in the story, and where each is copied to."""
OTHERS = {100: ("pve01", "pve03"), 103: ("pve01", "pve02"), 105: ("pve03", "pve01")}
"""The other guests, where each is and where it is copied to."""
CONTAINERS = (102, 105)
CONTAINER = "/etc/pve/lxc/102.conf"
JOBS = (100, 102, 103, 104)
"""The guests whose replication is the story's own: the lab's other two have theirs."""
MEDIUM = "/var/lib/vz/template/iso/boot.iso"
"""An ISO image that pve02 alone has, in a drive of 104."""
ROUNDED = 2.0
"""Seconds by which the least loss may be more than what was lost: both of its ends are whole seconds."""
# A guest writes down the time, five times a second, as long as its node lives.
WRITER = """
touch /run/writing
for disk; do
  setsid sh -c 'while [ -e /run/writing ]; do sleep 0.2; date +%s.%N 1<>"$0"; done' "$disk" >/dev/null 2>&1 </dev/null &
done
"""


def out(lab: Lab, node: str, script: str) -> str:
    code, said, error = lab.exec(node, ["sh", "-c", script], timeout=90)
    assert code == 0, (script, error)
    return said.decode()


def content(dataset: str) -> str:
    """Where a guest that has this disk writes."""
    return f"/{dataset}/now" if "subvol-" in dataset else f"/dev/zvol/{dataset}"


def dataset(vmid: int) -> str:
    """A guest's disk."""
    return f"rpool/data/{'subvol' if vmid in CONTAINERS else 'vm'}-{vmid}-disk-0"


def disk(vmid: int) -> str:
    """Where a guest writes."""
    return content(dataset(vmid))


def written(lab: Lab, node: str, file: str) -> float:
    """The time that a disk holds."""
    return float(out(lab, node, f"head -c 20 {file}"))


@pytest.fixture
def six_guests(lab: Lab) -> Iterator[Lab]:
    """Six guests, half of them on pve02, that run, are copied elsewhere and write; as before, once they are home."""
    out(lab, "pve03", "pct migrate 102 pve02 --restart")
    for vmid in JOBS:
        home, target = OTHERS.get(vmid, ("pve02", LOST.get(vmid, "")))
        out(lab, home, f"pvesr create-local-job {vmid}-0 {target}")
    out(lab, "pve02", f"install -D /dev/null {MEDIUM}")
    out(lab, "pve02", "qm set 104 --ide2 local:iso/boot.iso,media=cdrom")
    out(lab, "pve02", "qm start 101 && qm start 104 && qm set 101 --onboot 1 && qm set 104 --onboot 1")
    out(lab, "pve02", f"text=$(cat {CONTAINER}) && printf 'onboot: 1\\n%s\\n' \"$text\" >{CONTAINER}")
    for node in lab.names:
        mine = [vmid for vmid in LOST if node == "pve02"] + [vmid for vmid, (home, _) in OTHERS.items() if home == node]
        assert lab.exec(node, ["sh", "-c", WRITER, "write", *map(disk, mine)])[0] == 0
        # What is copied before its first word holds nothing.
        wait_for_script(lab, node, " && ".join(f"head -c 20 {disk(vmid)} | grep -q ." for vmid in mine))
    yield lab
    lab.restore()
    for node in lab.names:
        lab.exec(node, ["rm", "-f", "/run/writing"])
    lab.exec("pve02", ["sh", "-c", "for id in 101 104; do qm stop $id; qm set $id --delete onboot; done"])
    lab.exec("pve02", ["sh", "-c", f"qm set 104 --delete ide2; rm -f {MEDIUM}"])
    lab.exec(
        "pve02",
        [
            "sh",
            "-c",
            f"sed /^onboot/d {CONTAINER} >/tmp/102 && cat /tmp/102 >{CONTAINER}; pct migrate 102 pve03 --restart",
        ],
    )
    lab.exec("pve02", ["sh", "-c", "zfs list -H -o name -d 1 rpool/data | grep salvage- | xargs -n1 zfs destroy -r"])
    for vmid in JOBS:
        lab.exec("pve01", ["pvesr", "delete", f"{vmid}-0", "--force", "1"])


@pytest.mark.story("guest.failover", "guest.salvage", "guest.failback")
def test_a_node_dies_and_comes_back_and_nothing_is_lost_but_what_was_said(
    operator: Operator, six_guests: Lab, tmp_path: Path
) -> None:
    lab, state = six_guests, {"PVEFLEET_STATE": str(tmp_path)}
    for vmid in (*LOST, *OTHERS):
        wait_for_script(lab, OTHERS.get(vmid, ("pve02",))[0], f"pvesr run --id {vmid}-0")
    time.sleep(5)
    lab.kill("pve02")

    wait_for_script(lab, "pve01", "corosync-quorumtool -s | grep -q 'Total votes: *2'")
    plan = operator.fab("guest.failover", "--lost", "pve02", "--plan", "--json", **state)
    assert plan.exit == 0, plan.out
    rows = {one["guest"]: one for one in plan.document["guests"]}
    assert {vmid: row["target"] for vmid, row in rows.items()} == LOST
    confirmation = plan.document["confirmation"]
    assert confirmation == "pve02, accept data loss"
    worst = max(row["lost_at_most"] for row in rows.values())
    assert plan.document["impact"][-1].startswith(f"worst-case data loss: {worst} s of writes")
    done = operator.fab("guest.failover", "--lost", "pve02", "--confirm", confirmation, **state)
    assert done.exit == 0, done.err

    for vmid, node in LOST.items():
        assert out(lab, node, f"{'pct' if vmid == 102 else 'qm'} status {vmid}") == "status: running\n"
    assert "ide2: none,media=cdrom" in out(lab, LOST[104], "qm config 104"), "its medium is not there"
    copies = {vmid: written(lab, node, disk(vmid)) for vmid, node in LOST.items()}
    lab.start("pve02")
    # The service that starts guests with their node has run since this boot, and is over.
    wait_for_script(lab, "pve02", "test -e /run/pvelab/units/pve-guests.service && ! systemctl -q is-active pve-guests")
    assert out(lab, "pve02", "qm list; pct list") == "", "nothing of it starts there"
    last = {vmid: written(lab, "pve02", disk(vmid)) for vmid in LOST}
    for vmid, row in rows.items():
        really = last[vmid] - copies[vmid]
        assert row["lost"] - ROUNDED <= really <= row["lost_at_most"], (vmid, really, row)

    refused = operator.fab("guest.failback", "--to", "pve02", "--plan", "--json", **state)
    assert refused.exit == 3, "their last writes are still there"
    kept = operator.fab("guest.salvage", "--node", "pve02", "--guests", "101,102", "--yes", **state)
    assert kept.exit == 0, kept.err
    names = out(lab, "pve02", "zfs list -H -o name -d 1 rpool/data | grep salvage-").split()
    aside = sorted(written(lab, "pve02", content(name)) for name in names)
    assert aside == sorted((last[101], last[102]))
    for vmid, node in LOST.items():
        out(lab, node, f"echo 1.0 >{disk(vmid)}")
    back = operator.fab(
        "guest.failback", "--to", "pve02", "--yes", "--accept=FOV-W-0020:104=nobody needs them", "--json", **state
    )

    assert back.exit == 0, back.out
    assert json.loads(back.out.splitlines()[-1])["state"] == "done"
    for vmid, node in LOST.items():
        assert out(lab, "pve02", f"{'pct' if vmid == 102 else 'qm'} status {vmid}") == "status: running\n"
        assert written(lab, "pve02", disk(vmid)) == 1.0
        assert f"local/{node}" in out(lab, "pve02", f"pvesr list | grep ^{vmid}-0")
    assert sorted(written(lab, "pve02", content(name)) for name in names) == aside
    for vmid, (home, copy) in OTHERS.items():
        before = written(lab, home, disk(vmid))
        assert before > max(last.values()), "it has written all the time"
        wait_for_script(lab, home, f"pvesr run --id {vmid}-0")
        assert written(lab, copy, disk(vmid)) >= before


@pytest.fixture
def replicated(lab: Lab) -> Iterator[int]:
    """A running machine on pve02 with a copy on pve03, and none on pve01; at home and without jobs afterwards."""
    vmid, dataset = 104, "rpool/data/vm-104-disk-0"
    out(lab, "pve01", f"! zfs list {dataset} 2>/dev/null || zfs destroy -r {dataset}")
    out(lab, "pve02", f"pvesr create-local-job {vmid}-0 pve03 --disable 1 && qm start {vmid}")
    yield vmid
    home = f"pvesr delete {vmid}-0 --force 1; qm stop {vmid}; [ $(uname -n) = pve02 ] || qm migrate {vmid} pve02"
    for node in ("pve01", "pve02"):
        out(lab, node, f"[ ! -e /etc/pve/local/qemu-server/{vmid}.conf ] || {{ {home}; }}")


@pytest.mark.story("guest.migrate")
def test_a_running_machine_migrates_to_a_node_without_its_copy(
    operator: Operator, lab: Lab, replicated: int, tmp_path: Path
) -> None:
    """Proxmox VE refuses that of one that is replicated, unless it is forced."""
    place = disk(replicated)
    out(lab, "pve02", f"echo kept >{place}")

    ran = operator.fab("guest.migrate", f"--guests={replicated}", "--to=pve01", "--yes", PVEFLEET_STATE=str(tmp_path))

    assert ran.exit == 0, ran.err
    assert out(lab, "pve01", f"qm status {replicated} && head -c 4 {place}") == "status: running\nkept"


ALIVE: dict[str, Callable[[Lab], object]] = {
    "cut off from everybody": lambda lab: (
        lab.partition(["pve01", "pve03"], ["pve02"]),
        lab.cut("pve02", outside=True),
    ),
    "frozen": lambda lab: lab.freeze("pve02"),
    "only ssh is down": lambda lab: lab.exec("pve02", ["systemctl", "stop", "ssh"]),
    "only pmxcfs hangs": lambda lab: lab.hang("pve02"),
}


@pytest.mark.parametrize("how", ALIVE)
def test_a_dead_node_that_is_not_dead_keeps_its_guests(operator: Operator, lab: Lab, tmp_path: Path, how: str) -> None:
    """Whatever is stated about it: its guests still run."""
    ALIVE[how](lab)
    if how in ("cut off from everybody", "frozen"):
        wait_for_script(lab, "pve01", "corosync-quorumtool -s | grep -q 'Total votes: *2'")

    ran = operator.fab(
        "guest.failover",
        "--lost=pve02",
        "--off=pve02=a test says so",
        "--plan",
        "--json",
        PVEFLEET_STATE=str(tmp_path),
    )

    assert ran.exit == 3, ran.out
    assert set(ran.document["refusals"]) & {"FOV-E-0001:pve02", "EVD-E-0001:pve02"}, ran.document["refusals"]
    assert out(lab, "pve01", "ls /etc/pve/nodes/pve02/qemu-server") == "101.conf\n104.conf\n"
