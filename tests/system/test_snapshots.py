"""Tests that the snapshot tasks leave no incomplete snapshot, guest lock or open run on a lab cluster."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from lab.client import Lab
from tests.support.fab_process import FabProcess, resume
from tests.support.scenarios.lab_snapshots import (
    KILL_SNAPSHOT_TASK,
    START_SLOW_SEND,
    clean_up_snapshots,
    guest_rows,
    listed_snapshot_names,
    slow_snapshot_tasks,
)
from tests.system.conftest import CommandResult, Operator

__all__ = ["clean_up_snapshots", "slow_snapshot_tasks"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


def report(result: CommandResult) -> dict[str, Any]:
    """Return the run report, which is the last line that a change prints with ``--json``."""
    last: dict[str, Any] = json.loads(result.out.splitlines()[-1])
    return last


@pytest.mark.story("snapshot.create", "snapshot.prune", "snapshot.delete", "snapshot.rollback")
def test_snapshots_can_be_created_planned_for_pruning_deleted_and_rolled_back(operator: Operator, lab: Lab) -> None:
    for name in ("one", "two"):
        result = operator.fab("snapshot.create", "@all", name, "--yes", "--json")
        assert (result.exit, {step["phase"] for step in report(result)["steps"]}) == (0, {"done"}), result.err
    native = lab.exec("pve01", ["qm", "listsnapshot", "100"])[1].decode()
    assert "-> one " in native
    assert "-> two " in native

    shown = operator.fab("snapshot.prune", "@all", "--match", "[ot][nw][eo]", "--keep-last", "1")
    assert (shown.exit, shown.out.count("delsnapshot")) == (0, 6)
    assert operator.fab("snapshot.delete", "101-105", "one", "--yes").exit == 0
    # Deleting a snapshot keeps its child.
    assert lab.exec("pve02", ["qm", "listsnapshot", "104"])[1].startswith(b"`-> two ")

    # VM 100 is running and still has both snapshots. The newer one blocks the rollback.
    refused = operator.fab("snapshot.rollback", "100", "one", "--confirm", "100 one")
    assert (refused.exit, "blocked by SNT-W-0016" in refused.err) == (3, True)
    assert "newer snapshots of VM 100" in refused.err
    rollback = operator.fab(
        "snapshot.rollback", "100", "one", "--start", "--confirm", "100 one", "--accept", "SNT-W-0016=a test"
    )
    assert rollback.exit == 0, rollback.err
    assert "two" not in listed_snapshot_names(operator, 100)
    assert lab.exec("pve01", ["qm", "status", "100"])[1] == b"status: running\n"


@pytest.mark.usefixtures("slow_snapshot_tasks")
def test_killed_snapshot_create_resumes_without_incomplete_snapshots_or_locks(
    operator: Operator, tmp_path: Path
) -> None:
    killed = FabProcess(operator.hosts, tmp_path / "one", "snapshot.create", "@all", "cut", "--yes")
    killed.until("create/103", "intent")
    killed.kill()

    (run,) = [row for row in operator.runs() if row["state"] == "running"]
    code, final_report, err = resume(operator.hosts, tmp_path / "two", run["id"])

    assert code == 0, err
    assert {step["phase"] for step in final_report["steps"]} <= {"done", "already"}
    found = guest_rows(operator.fab("snapshot.list", "--json"))
    assert all(
        any(snapshot["name"] == "cut" and not snapshot["snapstate"] for snapshot in row["snapshots"])
        for row in found.values()
    )
    assert all(not row["lock"] for row in found.values())


@pytest.mark.story("snapshot.unlock", "guest.unlock")
def test_lock_and_partial_snapshot_of_a_killed_task_are_reported_and_can_be_removed(
    operator: Operator, lab: Lab
) -> None:
    lab.exec("pve01", ["sh", "-c", "echo '{\"qmsnapshot\": 60}' >/etc/pvelab/durations.json"])
    assert lab.exec("pve01", ["sh", "-c", f"qm snapshot 100 half >/dev/null 2>&1 &\n{KILL_SNAPSHOT_TASK}"])[0] == 0

    failed = operator.fab("snapshot.create", "100,101", "after", "--yes", "--json")
    assert failed.exit == 20
    phases = {step["id"]: (step["phase"], step["why"]) for step in report(failed)["steps"]}
    assert phases["create/100"] == ("refused", "VM 100 is locked (snapshot), but no task is running for it")
    assert phases["create/101"][0] == "done"

    assert operator.fab("snapshot.unlock", "100", "--yes").exit == 0
    assert operator.fab("snapshot.delete", "100", "half", "--yes").exit == 3
    assert (
        operator.fab("snapshot.delete", "100", "half", "--yes", "--accept", "SNT-W-0006=its maker was killed").exit == 0
    )
    assert "half" not in listed_snapshot_names(operator, 100)

    assert lab.exec("pve01", ["sed", "-i", "1i lock: migrate", "/etc/pve/local/qemu-server/100.conf"])[0] == 0
    assert operator.fab("guest.unlock", "100", "--yes").exit == 0
    assert b"lock:" not in lab.exec("pve01", ["qm", "config", "100"])[1]
    assert operator.fab("snapshot.orphans").exit == 0


def test_snapshot_create_completes_for_every_guest_after_a_short_loss_of_quorum(
    operator: Operator, inventory: Path, lab: Lab, tmp_path: Path
) -> None:
    # Each node has two guests. When quorum is lost, one snapshot is in progress and the other is queued on the node.
    inventory.write_text(inventory.read_text().replace("\npolicy.", "\npolicy.tasks_per_node = 1\npolicy.", 1))
    for name in lab.names:
        lab.exec(name, ["sh", "-c", 'echo \'{"qmsnapshot": 8, "vzsnapshot": 8}\' >/etc/pvelab/durations.json'])
    run = FabProcess(inventory, tmp_path / "one", "snapshot.create", "@all", "through", "--yes")
    run.until("create/103", "intent")
    prepared = "until grep -q 'snapstate: prepare' /etc/pve/local/*/1*.conf; do sleep 0.1; done"
    for name in lab.names:
        assert lab.exec(name, ["sh", "-c", prepared])[0] == 0

    lab.partition(*([name] for name in lab.names))
    write_failed = "until grep -q 'Permission denied' /var/lib/pvefleet/tasks/*/log; do sleep 0.1; done"
    for name in lab.names:
        assert lab.exec(name, ["sh", "-c", write_failed])[0] == 0
        lab.exec(name, ["rm", "/etc/pvelab/durations.json"])
    lab.join()

    code, lines, err = run.end()
    assert code == 0, (lines[-1], err)
    assert {step["phase"] for step in lines[-1]["steps"]} == {"done"}
    found = guest_rows(operator.fab("snapshot.list", "--json"))
    taken = [
        snapshot["snapstate"]
        for row in found.values()
        for snapshot in row["snapshots"]
        if snapshot["name"] == "through"
    ]
    assert taken == [""] * 6
    assert not any(row["lock"] for row in found.values())
    assert operator.fab("snapshot.orphans").exit == 0


def test_snapshot_deletion_finishes_after_a_short_loss_of_quorum(operator: Operator, lab: Lab, tmp_path: Path) -> None:
    assert operator.fab("snapshot.create", "100", "expired", "--yes").exit == 0
    lab.exec("pve01", ["sh", "-c", "echo '{\"qmdelsnapshot\": 8}' >/etc/pvelab/durations.json"])
    run = FabProcess(operator.hosts, tmp_path / "one", "snapshot.delete", "100", "expired", "--yes")
    run.until("delete/100", "intent")
    marked = "until grep -q 'snapstate: delete' /etc/pve/local/qemu-server/100.conf; do sleep 0.1; done"
    assert lab.exec("pve01", ["sh", "-c", marked])[0] == 0

    lab.partition(*([name] for name in lab.names))
    failed = "until grep -q 'Permission denied' /var/lib/pvefleet/tasks/*/log; do sleep 0.1; done"
    assert lab.exec("pve01", ["sh", "-c", failed])[0] == 0
    lab.exec("pve01", ["rm", "/etc/pvelab/durations.json"])
    lab.join()

    code, lines, err = run.end()
    assert code == 0, (lines[-1], err)
    assert "expired" not in listed_snapshot_names(operator, 100)
    assert operator.fab("snapshot.orphans").exit == 0


def test_rollback_to_a_snapshot_with_ram_leaves_the_vm_running(operator: Operator, lab: Lab) -> None:
    options = ("--ram", "--only-running", "--description", "while it ran")
    assert operator.fab("snapshot.create", "100-102", "live", *options, "--yes").exit == 0
    found = guest_rows(operator.fab("snapshot.list", "--guests", "100-102", "--json"))
    taken = {
        vmid: [snapshot for snapshot in row["snapshots"] if snapshot["name"] == "live"] for vmid, row in found.items()
    }
    assert taken.pop(101) == []
    assert [(snapshot["ram"], snapshot["description"]) for (snapshot,) in taken.values()] == [
        (True, "while it ran"),
        (False, "while it ran"),
    ]
    assert lab.exec("pve01", ["qm", "stop", "100"])[0] == 0

    rollback = operator.fab("snapshot.rollback", "100", "live", "--confirm", "100 live")

    assert rollback.exit == 0, rollback.err
    assert lab.exec("pve01", ["qm", "status", "100"])[1] == b"status: running\n"


def test_refused_rollback_does_not_stop_the_running_vm(operator: Operator, lab: Lab) -> None:
    def refused(code: str) -> None:
        rollback = operator.fab("snapshot.rollback", "100", "pre-upgrade", "--confirm", "100 pre-upgrade")
        assert rollback.exit == 3, rollback.err
        assert re.search(rf"blocked by .*{code}", rollback.err), rollback.err
        assert lab.exec("pve01", ["qm", "status", "100"])[1] == b"status: running\n"

    unmanaged = "rpool/data/vm-100-disk-0@left-behind"
    assert lab.exec("pve01", ["zfs", "snapshot", unmanaged])[0] == 0
    refused("SNT-E-0017")
    assert unmanaged in operator.fab("snapshot.orphans").out
    assert lab.exec("pve01", ["zfs", "destroy", unmanaged])[0] == 0

    lab.partition(["pve01"], ["pve02", "pve03"])
    read_only = 'until [ "$(stat -c %A /etc/pve/local)" = lr-xr-xr-x ]; do sleep 0.1; done'
    assert lab.exec("pve01", ["sh", "-c", read_only])[0] == 0
    refused("SNT-E-0022")


def test_advice_removes_the_zfs_bookmark_and_hold_that_block_snapshot_tasks(operator: Operator, lab: Lab) -> None:
    disk = "rpool/data/vm-100-disk-0"
    setup = f"""set -e
qm snapshot 100 pinned; zfs hold offsite {disk}@pinned
zfs snapshot {disk}@later; zfs bookmark {disk}@later {disk}#later; zfs destroy {disk}@later
"""
    assert lab.exec("pve01", ["sh", "-c", setup])[0] == 0

    cases = (("snapshot.rollback", "SNT-E-0036", f"zfs destroy {disk}#later"), ("snapshot.delete", "SNT-E-0035", ":"))
    for task, code, manual_action in cases:
        plan = operator.fab(task, "100", "pinned", "--plan", "--json")
        (finding,) = (finding for finding in plan.document["findings"] if finding["code"] == code)
        assert lab.exec("pve01", ["sh", "-c", f"{finding['commands'][-1]} && {manual_action}"])[0] == 0
        assert operator.fab(task, "100", "pinned", "--plan", "--json").document["refusals"] == []


def test_snapshot_create_waits_for_a_running_replication_job(operator: Operator, lab: Lab, tmp_path: Path) -> None:
    assert lab.exec("pve02", ["sh", "-c", START_SLOW_SEND, "sh", "8", "pvesr", "run", "--id", "101-0"])[0] == 0

    create = FabProcess(operator.hosts, tmp_path, "snapshot.create", "101", "after-it", "--yes")

    assert "is being replicated" in create.until_waiting("create/101")["why"]
    assert create.end()[0] == 0
    assert "after-it" in listed_snapshot_names(operator, 101)


def test_snapshot_deletion_that_fails_on_every_retry_leaves_the_guest_unlocked(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    assert lab.exec("pve01", ["qm", "snapshot", "100", "sent"])[0] == 0
    send = ("zfs", "send", "rpool/data/vm-100-disk-0@sent")
    assert lab.exec("pve01", ["sh", "-c", START_SLOW_SEND, "sh", "250", *send])[0] == 0

    code, lines, _ = FabProcess(operator.hosts, tmp_path, "snapshot.delete", "100", "sent", "--yes").end()

    assert code == 21
    why = "dataset is busy (exit status 255); the snapshot was only partially deleted, after 5 attempts"
    assert lines[-1]["steps"][0]["why"].endswith(why)
    listed = operator.fab("snapshot.list", "--guests", "100", "--json")
    assert [(row["lock"], row["snapshots"][-1]["snapstate"]) for row in listed.document["guests"]] == [("", "delete")]
    assert ("SNP-W-0001", "100/sent") in listed.findings

    lab.exec("pve01", ["sh", "-c", "kill $(cat /run/sending)"])
    assert operator.fab("snapshot.delete", "100", "sent", "--yes").exit == 0
    assert "sent" not in listed_snapshot_names(operator, 100)


def test_snapshot_create_reports_templates_and_disks_without_snapshot_support(operator: Operator, lab: Lab) -> None:
    make = "qm create 191 --name plain --scsi0 local:1 && qm create 192 --name golden --template 1"
    assert lab.exec("pve01", ["sh", "-c", make])[0] == 0
    try:
        result = operator.fab("snapshot.create", "101,191,192", "asked", "--yes", "--json")
        reasons = {step["id"]: step["why"] for step in report(result)["steps"] if step["phase"] != "done"}
        why = "scsi0 (local:191/vm-191-disk-0.raw) does not support snapshots with this storage and format"
        assert (result.exit, reasons) == (20, {"create/191": why})
        plan = operator.fab("snapshot.create", "101,192", "other", "--plan", "--json")
        assert ("SNT-I-0001", "lab") in plan.findings
    finally:
        lab.exec("pve01", ["sh", "-c", "qm destroy 191; qm destroy 192"])


@pytest.fixture
def two_disks(lab: Lab) -> Iterator[int]:
    """A VM on pve01 with a snapshot that is missing on one of its two disks."""
    make = (
        "qm create 190 --name halves --scsi0 local-zfs:1 --scsi1 local-zfs:1 && qm snapshot 190 torn"
        " && zfs destroy rpool/data/vm-190-disk-1@torn"
    )
    code, _, error = lab.exec("pve01", ["sh", "-c", make])
    assert code == 0, error
    yield 190
    lab.exec("pve01", ["sh", "-c", "qm unlock 190; qm destroy 190"])


def test_snapshot_missing_on_one_disk_blocks_rollback_and_needs_acceptance_to_delete(
    operator: Operator, lab: Lab, two_disks: int
) -> None:
    vmid = str(two_disks)
    rollback = operator.fab("snapshot.rollback", vmid, "torn", "--confirm", f"{vmid} torn", "--json")
    assert (rollback.exit, "snapshot torn is missing on rpool/data/vm-190-disk-1 (pve01)" in rollback.err) == (3, True)
    found = operator.fab("snapshot.orphans")
    assert (found.exit, "torn" in found.out) == (4, True)
    refused = operator.fab("snapshot.delete", vmid, "torn", "--yes", "--json")
    assert (refused.exit, "SNT-W-0007:190/torn" in refused.err) == (3, True)
    assert "lock" not in lab.exec("pve01", ["qm", "config", vmid])[1].decode()

    deleted = operator.fab("snapshot.delete", vmid, "torn", "--yes", "--accept", "SNT-W-0007=a disk was replaced")

    assert deleted.exit == 0, deleted.err
    assert listed_snapshot_names(operator, two_disks) == []
    assert lab.exec("pve01", ["sh", "-c", "zfs list -H -t snapshot -o name | grep vm-190"])[1] == b""


FAIL_ZFS_LIST = """cp -p /usr/sbin/zfs /usr/sbin/zfs.away && sed -i '1a [ "$1" != list ] || exit 1' /usr/sbin/zfs"""


@pytest.mark.parametrize("is_zfs_readable", [True, False], ids=["seen", "unseen"])
def test_deleting_a_snapshot_that_replication_needs_runs_the_replication_job_first(
    operator: Operator, lab: Lab, is_zfs_readable: bool
) -> None:
    """The plan has a step that runs the job. If the node's pools could not be read, the deletion runs the job when
    Proxmox VE demands it.
    """

    def native(text: str) -> tuple[int, str]:
        code, _, error = lab.exec("pve02", ["sh", "-c", text])
        return code, error.decode()

    # The yearly schedule keeps the scheduler from running the job during the test.
    assert native("pvesr update 101-0 --schedule yearly && qm snapshot 101 kept && pvesr run --id 101-0")[0] == 0
    try:
        assert native("qm rollback 101 kept")[0] == 0
        code, error = native("qm delsnapshot 101 kept")
        assert (code, error) == (255, "snapshot 'kept' needed by replication job '101-0' - run replication first\n")

        command = ["snapshot.delete", "101", "kept", "--yes", "--json"]
        if not is_zfs_readable:
            assert native(FAIL_ZFS_LIST)[0] == 0
            refused = operator.fab(*command)
            assert (refused.exit, "--accept SNT-W-0038=" in refused.err) == (3, True)
            command += ["--accept", "SNT-W-0038=the snapshot has no holds"]
        deleted = operator.fab(*command)

        assert deleted.exit == 0, deleted.err
        phases = [(step["id"], step["phase"]) for step in report(deleted)["steps"]]
        assert phases == [("run/101-0", "done")] * is_zfs_readable + [("delete/101/kept", "done")]
    finally:
        native("[ ! -e /usr/sbin/zfs.away ] || mv /usr/sbin/zfs.away /usr/sbin/zfs")
        native("pvesr update 101-0 --schedule '*/15'")
    assert listed_snapshot_names(operator, 101) == []
    assert operator.fab("replication.run", "101-0", "--yes").exit == 0, "the job has lost its base snapshot"


CHAINED = """\
printf '%s\\n\\t%s\\n' 'dir: chain' 'path /srv/chain' >>/etc/pve/storage.cfg
printf '\\t%s\\n' 'content images' 'nodes pve01' 'snapshot-as-volume-chain 1' >>/etc/pve/storage.cfg
echo >>/etc/pve/storage.cfg
disk=chain:1,format=qcow2
qm create 193 --name sealed --scsi0 $disk --tpmstate0 $disk --virtiofs0 share \\
  --amd-sev type=std --intel-tdx type=tdx --start 1
"""
UNCHAINED = "qm unlock 193; qm stop 193; qm destroy 193; sed -i '/^dir: chain/,/^$/d' /etc/pve/storage.cfg"


@pytest.fixture
def tpm_vm(lab: Lab) -> Iterator[str]:
    """A running VM with its TPM state and disk on volume chains, and a virtiofs share from its node."""
    code, _, error = lab.exec("pve01", ["sh", "-c", CHAINED])
    assert code == 0, error
    yield "193"
    lab.exec("pve01", ["sh", "-c", UNCHAINED])


def test_newest_volume_chain_snapshot_of_a_tpm_can_be_deleted_only_while_the_vm_is_off(
    operator: Operator, lab: Lab, tpm_vm: str
) -> None:
    live = operator.fab("snapshot.create", tpm_vm, "live", "--ram", "--yes", "--json")
    why = "VM 193 on pve01 with RAM: RAM cannot be saved because of the device amd-sev"
    assert (live.exit, why in live.err) == (3, True), live.err
    for name in ("one", "two"):
        assert operator.fab("snapshot.create", tpm_vm, name, "--yes").exit == 0

    running = operator.fab("snapshot.delete", tpm_vm, "two", "--yes", "--json")

    assert (running.exit, f"SNT-E-0040:{tpm_vm}" in running.err) == (3, True), running.err
    listed = operator.fab("snapshot.list", "--guests", tpm_vm, "--json")
    (row,) = listed.document["guests"]
    assert (row["lock"], [(snapshot["name"], snapshot["snapstate"]) for snapshot in row["snapshots"]]) == (
        "",
        [("one", ""), ("two", "")],
    )
    rollback = operator.fab("snapshot.rollback", tpm_vm, "one", "--confirm", f"{tpm_vm} one", "--json")
    assert (rollback.exit, f"SNT-W-0016:{tpm_vm}" in rollback.err) == (3, True)

    assert lab.exec("pve01", ["qm", "stop", tpm_vm])[0] == 0
    assert operator.fab("snapshot.delete", tpm_vm, "two", "--yes").exit == 0
    assert operator.fab("snapshot.orphans", "--guests", tpm_vm).exit == 0
    left = "/srv/chain/images/193/snap-lost-vm-193-disk-0.qcow2"
    assert lab.exec("pve01", ["touch", left])[0] == 0
    lost = operator.fab("snapshot.orphans", "--guests", tpm_vm, "--json")
    assert [(orphan["dataset"], orphan["snapshot"]) for orphan in lost.document["orphans"]] == [
        ("chain:vm-193-disk-0", "lost")
    ]
