"""Tests for failover, salvage and failback after a node dies, verified by the contents of the guests' disks."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.labs import mark_lab_for_replacement
from tests.support.waiting import wait_for_script
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

LOST = {101: "pve03", 102: "pve03", 104: "pve01"}
"""The replication target of each guest on pve02, the node that dies."""
OTHERS = {100: ("pve01", "pve03"), 103: ("pve01", "pve02"), 105: ("pve03", "pve01")}
"""The node and the replication target of each remaining guest."""
CONTAINERS = (102, 105)
CONTAINER = "/etc/pve/lxc/102.conf"
JOBS = (100, 102, 103, 104)
"""The guests for which the fixture creates replication jobs. The lab's other two guests already have jobs."""
MEDIUM = "/var/lib/vz/template/iso/boot.iso"
"""An ISO image that exists only on pve02 and is attached to VM 104."""
ROUNDING_TOLERANCE = 2.0
"""Seconds by which the reported minimum data loss may exceed the real loss. Both of its timestamps are rounded to
seconds.
"""
# Simulate guest writes: store the current time on each disk five times per second while the node is up.
WRITER = """
touch /run/writing
for disk; do
  setsid sh -c 'while [ -e /run/writing ]; do sleep 0.2; date +%s.%N 1<>"$0"; done' "$disk" >/dev/null 2>&1 </dev/null &
done
"""


def run_script(lab: Lab, node: str, script: str) -> str:
    code, output, error = lab.exec(node, ["sh", "-c", script], timeout=90)
    assert code == 0, (script, error)
    return output.decode()


def data_path(dataset: str) -> str:
    """Return the path to which the simulated guest writes on *dataset*."""
    return f"/{dataset}/now" if "subvol-" in dataset else f"/dev/zvol/{dataset}"


def dataset(vmid: int) -> str:
    """Return the ZFS dataset of the guest's disk."""
    return f"rpool/data/{'subvol' if vmid in CONTAINERS else 'vm'}-{vmid}-disk-0"


def disk(vmid: int) -> str:
    """Return the path to which the simulated guest *vmid* writes."""
    return data_path(dataset(vmid))


def read_timestamp(lab: Lab, node: str, file: str) -> float:
    """Return the timestamp that is stored in *file* on *node*."""
    return float(run_script(lab, node, f"head -c 20 {file}"))


@pytest.fixture
def six_guests(lab: Lab) -> Lab:
    """A lab with six running, replicated and writing guests, three of them on pve02.

    The lab is replaced afterwards, because other tests would find the replicas and the replication snapshots.
    """
    mark_lab_for_replacement()
    run_script(lab, "pve03", "pct migrate 102 pve02 --restart")
    for vmid in JOBS:
        home, target = OTHERS.get(vmid, ("pve02", LOST.get(vmid, "")))
        run_script(lab, home, f"pvesr create-local-job {vmid}-0 {target}")
    run_script(lab, "pve02", f"install -D /dev/null {MEDIUM}")
    run_script(lab, "pve02", "qm set 104 --ide2 local:iso/boot.iso,media=cdrom")
    run_script(lab, "pve02", "qm start 101 && qm start 104 && qm set 101 --onboot 1 && qm set 104 --onboot 1")
    run_script(lab, "pve02", f"text=$(cat {CONTAINER}) && printf 'onboot: 1\\n%s\\n' \"$text\" >{CONTAINER}")
    for node in lab.names:
        local_vmids = [vmid for vmid in LOST if node == "pve02"] + [
            vmid for vmid, (home, _) in OTHERS.items() if home == node
        ]
        assert lab.exec(node, ["sh", "-c", WRITER, "write", *map(disk, local_vmids)])[0] == 0
        # Wait for the first write, because an earlier replica would contain no timestamp.
        wait_for_script(lab, node, " && ".join(f"head -c 20 {disk(vmid)} | grep -q ." for vmid in local_vmids))
    return lab


@pytest.mark.story("guest.failover", "guest.salvage", "guest.failback")
def test_failover_salvage_and_failback_lose_no_more_data_than_the_plan_reported(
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
    rows = {row["guest"]: row for row in plan.document["guests"]}
    assert {vmid: row["target"] for vmid, row in rows.items()} == LOST
    confirmation = plan.document["confirmation"]
    assert confirmation == "pve02, accept data loss"
    worst = max(row["lost_at_most"] for row in rows.values())
    assert plan.document["impact"][-1].startswith(f"worst-case data loss: {worst} s of writes")
    done = operator.fab("guest.failover", "--lost", "pve02", "--confirm", confirmation, **state)
    assert done.exit == 0, done.err

    for vmid, node in LOST.items():
        assert run_script(lab, node, f"{'pct' if vmid == 102 else 'qm'} status {vmid}") == "status: running\n"
    assert "ide2: none,media=cdrom" in run_script(lab, LOST[104], "qm config 104"), "its medium is not there"
    replicated_times = {vmid: read_timestamp(lab, node, disk(vmid)) for vmid, node in LOST.items()}
    lab.start("pve02")
    # Wait until pve-guests.service, which starts the onboot guests, has run and finished in this boot.
    wait_for_script(lab, "pve02", "test -e /run/pvelab/units/pve-guests.service && ! systemctl -q is-active pve-guests")
    assert run_script(lab, "pve02", "qm list; pct list") == "", "nothing of it starts there"
    last = {vmid: read_timestamp(lab, "pve02", disk(vmid)) for vmid in LOST}
    for vmid, row in rows.items():
        actual_loss = last[vmid] - replicated_times[vmid]
        assert row["lost"] - ROUNDING_TOLERANCE <= actual_loss <= row["lost_at_most"], (vmid, actual_loss, row)

    refused = operator.fab("guest.failback", "--to", "pve02", "--plan", "--json", **state)
    assert refused.exit == 3, "their last writes are still there"
    kept = operator.fab("guest.salvage", "--node", "pve02", "--guests", "101,102", "--yes", **state)
    assert kept.exit == 0, kept.err
    names = run_script(lab, "pve02", "zfs list -H -o name -d 1 rpool/data | grep salvage-").split()
    salvaged_times = sorted(read_timestamp(lab, "pve02", data_path(name)) for name in names)
    assert salvaged_times == sorted((last[101], last[102]))
    for vmid, node in LOST.items():
        run_script(lab, node, f"echo 1.0 >{disk(vmid)}")
    back = operator.fab(
        "guest.failback", "--to", "pve02", "--yes", "--accept=FOV-W-0020:104=nobody needs them", "--json", **state
    )

    assert back.exit == 0, back.out
    assert json.loads(back.out.splitlines()[-1])["state"] == "done"
    for vmid, node in LOST.items():
        assert run_script(lab, "pve02", f"{'pct' if vmid == 102 else 'qm'} status {vmid}") == "status: running\n"
        assert read_timestamp(lab, "pve02", disk(vmid)) == 1.0
        assert f"local/{node}" in run_script(lab, "pve02", f"pvesr list | grep ^{vmid}-0")
    assert sorted(read_timestamp(lab, "pve02", data_path(name)) for name in names) == salvaged_times
    for vmid, (home, target) in OTHERS.items():
        before = read_timestamp(lab, home, disk(vmid))
        assert before > max(last.values()), "it has written all the time"
        wait_for_script(lab, home, f"pvesr run --id {vmid}-0")
        assert read_timestamp(lab, target, disk(vmid)) >= before


@pytest.fixture
def replicated(lab: Lab) -> Iterator[int]:
    """A running VM on pve02 with a replication job to pve03 and no replica on pve01.

    After the test, the VM is moved back and the job is deleted.
    """
    vmid, dataset = 104, "rpool/data/vm-104-disk-0"
    run_script(lab, "pve01", f"! zfs list {dataset} 2>/dev/null || zfs destroy -r {dataset}")
    run_script(lab, "pve02", f"pvesr create-local-job {vmid}-0 pve03 --disable 1 && qm start {vmid}")
    yield vmid
    home = f"pvesr delete {vmid}-0 --force 1; qm stop {vmid}; [ $(uname -n) = pve02 ] || qm migrate {vmid} pve02"
    for node in ("pve01", "pve02"):
        run_script(lab, node, f"[ ! -e /etc/pve/local/qemu-server/{vmid}.conf ] || {{ {home}; }}")


@pytest.mark.story("guest.migrate")
def test_running_replicated_vm_migrates_to_a_node_that_has_no_replica(
    operator: Operator, lab: Lab, replicated: int, tmp_path: Path
) -> None:
    """Proxmox VE refuses this migration for a replicated VM unless it is forced."""
    place = disk(replicated)
    run_script(lab, "pve02", f"echo kept >{place}")

    result = operator.fab(
        "guest.migrate", f"--guests={replicated}", "--to=pve01", "--yes", PVEFLEET_STATE=str(tmp_path)
    )

    assert result.exit == 0, result.err
    assert run_script(lab, "pve01", f"qm status {replicated} && head -c 4 {place}") == "status: running\nkept"


ALIVE: dict[str, Callable[[Lab], object]] = {
    "cut off from everybody": lambda lab: (
        lab.partition(["pve01", "pve03"], ["pve02"]),
        lab.cut("pve02", outside=True),
    ),
    "frozen": lambda lab: lab.freeze("pve02"),
    "only ssh is down": lambda lab: lab.exec("pve02", ["systemctl", "stop", "ssh"]),
    "only pmxcfs hangs": lambda lab: lab.hang("pve02"),
}


@pytest.mark.parametrize("fault", ALIVE)
def test_failover_is_refused_for_a_node_that_appears_dead_but_is_still_running(
    operator: Operator, lab: Lab, tmp_path: Path, fault: str
) -> None:
    """The node's guests are still running, regardless of the operator's statement."""
    ALIVE[fault](lab)
    if fault in ("cut off from everybody", "frozen"):
        wait_for_script(lab, "pve01", "corosync-quorumtool -s | grep -q 'Total votes: *2'")

    result = operator.fab(
        "guest.failover",
        "--lost=pve02",
        "--off=pve02=a test says so",
        "--plan",
        "--json",
        PVEFLEET_STATE=str(tmp_path),
    )

    assert result.exit == 3, result.out
    assert set(result.document["refusals"]) & {"FOV-E-0001:pve02", "EVD-E-0001:pve02"}, result.document["refusals"]
    assert run_script(lab, "pve01", "ls /etc/pve/nodes/pve02/qemu-server") == "101.conf\n104.conf\n"
