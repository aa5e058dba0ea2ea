"""The storage faults of a default installation, on a node with its own kernel. Each test gets a new node."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from lab.client import Lab
from lab.launch import free_block
from lab.pve.real.containers import MOUNTS
from lab.scenes import shell
from pvefleet.features.failover.salvage_steps import _RENAME
from tests.support.labs import shared_lab, stop_shared_labs
from tests.support.waiting import poll_until, wait_for_script, wait_until
from tests.system.conftest import CHANGE_SECONDS, FIRST_BLOCK, CommandResult, Operator

pytestmark = [pytest.mark.lab, pytest.mark.kernel, pytest.mark.timeout(900)]

NODE = "pve01"
THIN_DISK = "/dev/pve/vm-100-disk-0"
CONTAINER_ROOT = f"/proc/$(cat /run/pvelab/lxc/101.pid)/root{MOUNTS}/rootfs"
BTRFS_IMAGE = "/mnt/btrfs/images/102/vm-102-disk-0/disk.raw"
BTRFS_SUBVOLUME = "/mnt/btrfs/images/103/subvol-103-disk-0.subvol"

# By default, a full pool queues writes for 60 s before it fails them.
FILL_THIN_DATA = f"""\
echo 1 >/sys/module/dm_thin_pool/parameters/no_space_timeout
! dd if=/dev/zero of={THIN_DISK} bs=4M oflag=direct
"""
# Each thin device takes one block of metadata.
FILL_THIN_METADATA = "for id in $(seq 1000 3000); do dmsetup message pve-data-tpool 0 create_thin $id || break; done"
FILL_ROOT_DISK = """\
fallocate -l "$(df --output=avail -B1 / | tail -n 1)" /var/lib/vz/ballast
cat /dev/zero >>/var/lib/vz/ballast
! head -c 500000 /dev/urandom >/etc/pve/large-file
"""
RESET_AFTER_NEXT_LVCREATE = """\
rm /usr/sbin/lvcreate
cat >/usr/sbin/lvcreate <<'EOF'
#!/bin/sh
lvm lvcreate "$@"
ln -sf lvm /usr/sbin/lvcreate
sync
echo b >/proc/sysrq-trigger
EOF
chmod +x /usr/sbin/lvcreate
"""


@pytest.fixture
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    def start() -> Lab:
        return Lab.up(tmp_path_factory.mktemp("lab"), block=free_block(FIRST_BLOCK), kernel=True, tied=True)

    yield shared_lab("kernel", start)
    stop_shared_labs()


@pytest.fixture
def operator(lab: Lab) -> Operator:
    return Operator(lab.hosts_toml)


def on_node(lab: Lab, script: str) -> str:
    return shell(lab, NODE, script, seconds=120).strip()


def change(operator: Operator, *argv: str) -> None:
    result = operator.fab(*argv, "--yes", seconds=CHANGE_SECONDS)
    assert result.exit == 0, result.out + result.err


def finding(result: CommandResult, code: str) -> dict[str, Any]:
    """Return the only finding with *code* in a JSON report."""
    matches = [entry for entry in result.document["findings"] if entry["code"] == code]
    assert len(matches) == 1, result.findings
    return dict(matches[0])


def assert_refused(operator: Operator, code: str, *argv: str) -> None:
    result = operator.fab(*argv, "--plan")
    assert result.exit == 3, result.out + result.err
    assert f"[{code}]" in result.out + result.err


def assert_no_orphans(operator: Operator) -> None:
    result = operator.fab("snapshot.orphans")
    assert result.exit == 0, result.out
    assert "No orphaned snapshots" in result.out


def write_disk(lab: Lab, path: str, text: str) -> None:
    on_node(lab, f"echo {text} | dd of={path} bs=512 conv=sync,notrunc,fsync")


def read_disk(lab: Lab, path: str) -> str:
    return on_node(lab, f"head -n 1 {path}")


def thin_snapshots(lab: Lab) -> list[str]:
    return on_node(lab, "lvs --noheadings -o lv_name -S 'lv_name=~^snap_' pve").split()


def wait_for_second_boot(lab: Lab) -> None:
    wait_until(lambda: lab.status()["nodes"][0]["boots"] == 2, 150)
    wait_for_script(lab, NODE, "systemctl is-active ssh pve-cluster && test -e /etc/pve/storage.cfg", 120)


def test_a_healthy_default_installation_has_no_warning(operator: Operator) -> None:
    for report in ("cluster.status", "cluster.check"):
        result = operator.fab(report)
        assert result.exit == 0, result.out


def test_thin_snapshots_with_names_of_different_lengths_roll_back_and_are_deleted(operator: Operator, lab: Lab) -> None:
    write_disk(lab, THIN_DISK, "first")
    on_node(lab, f"echo first >{CONTAINER_ROOT}/data; sync")
    change(operator, "snapshot.create", "100,101", "one")
    write_disk(lab, THIN_DISK, "second")
    on_node(lab, f"echo second >{CONTAINER_ROOT}/data; sync")
    change(operator, "snapshot.create", "101", "before-upgrade")

    assert_no_orphans(operator)

    change(operator, "snapshot.rollback", "100", "one", "--confirm", "100 one")
    assert read_disk(lab, THIN_DISK) == "first"
    for snapshot, content in (("one", "first"), ("before-upgrade", "second")):
        change(operator, "snapshot.rollback", "101", snapshot, "--confirm", f"101 {snapshot}")
        assert on_node(lab, f"pct start 101 >&2; cat {CONTAINER_ROOT}/data") == content

    change(operator, "snapshot.delete", "100,101", "one")
    assert thin_snapshots(lab) == ["snap_vm-101-disk-0_before-upgrade"]

    on_node(lab, "lvcreate -n snap_vm-100-disk-0_vzdump -pr -s pve/vm-100-disk-0")
    orphans = operator.fab("snapshot.orphans", COLUMNS="200").out
    assert "lvremove pve/snap_vm-100-disk-0_vzdump" in orphans
    assert "before-upgrade" not in orphans


def test_btrfs_snapshots_of_an_image_and_a_subvolume_roll_back_and_are_deleted(operator: Operator, lab: Lab) -> None:
    for snapshot in ("one", "before-upgrade"):
        write_disk(lab, BTRFS_IMAGE, snapshot)
        on_node(lab, f"echo {snapshot} >{BTRFS_SUBVOLUME}/data")
        change(operator, "snapshot.create", "102,103", snapshot)

    assert_no_orphans(operator)

    for vmid in ("102", "103"):
        change(operator, "snapshot.rollback", vmid, "one", "--confirm", f"{vmid} one")
    assert read_disk(lab, BTRFS_IMAGE) == "one"
    assert on_node(lab, f"cat {BTRFS_SUBVOLUME}/data") == "one"

    change(operator, "snapshot.delete", "102,103", "one")
    assert on_node(lab, "btrfs subvolume list -r /mnt/btrfs | awk '{print $NF}' | sort").split() == [
        "images/102/vm-102-disk-0@before-upgrade",
        "images/103/subvol-103-disk-0.subvol@before-upgrade",
    ]

    on_node(lab, f"btrfs subvolume snapshot -r {BTRFS_SUBVOLUME} {BTRFS_SUBVOLUME}@lost")
    orphans = operator.fab("snapshot.orphans", COLUMNS="200").out
    assert f"{BTRFS_SUBVOLUME}@lost" in orphans
    assert "before-upgrade" not in orphans


def test_a_thin_pool_without_data_space_is_critical_and_blocks_snapshots(operator: Operator, lab: Lab) -> None:
    change(operator, "snapshot.create", "101", "one")
    on_node(lab, FILL_THIN_DATA)

    status = operator.status()

    assert status.exit == 5
    assert "out of data space" in finding(status, "DSK-E-0011")["message"]
    assert_refused(operator, "DSK-E-0011", "snapshot.create", "101", "two")
    assert_refused(operator, "DSK-E-0011", "snapshot.rollback", "101", "one")
    assert operator.fab("snapshot.create", "102", "two", "--plan").exit == 0, "VM 102 is on Btrfs"

    on_node(lab, "lvextend -l +50%FREE pve/data")
    assert operator.until().exit == 0


def test_a_read_only_thin_pool_is_critical_and_blocks_snapshots(operator: Operator, lab: Lab) -> None:
    on_node(lab, FILL_THIN_METADATA)
    assert " ro " in on_node(lab, "dmsetup status --noflush pve-data-tpool")

    status = operator.status()

    assert status.exit == 5
    assert "out of metadata space" in finding(status, "DSK-E-0011")["message"]
    assert_refused(operator, "DSK-E-0011", "snapshot.create", "101", "one")

    runbook = operator.fab("runbook.run", "thin-pool-full", "--set", f"node={NODE}", "--yes", seconds=CHANGE_SECONDS)
    assert runbook.exit == 20, "the last step is manual"
    assert " rw " in on_node(lab, "dmsetup status --noflush pve-data-tpool"), runbook.out + runbook.err
    assert "DSK-E-0011" not in operator.status().out
    assert operator.fab("snapshot.create", "101", "one", "--plan").exit == 0


def test_a_container_with_an_aborted_file_system_is_named_and_repaired(operator: Operator, lab: Lab) -> None:
    # After a snapshot, even a write to the journal needs space in the pool.
    change(operator, "snapshot.create", "101", "one")
    on_node(lab, FILL_THIN_DATA)
    on_node(lab, f"cd {CONTAINER_ROOT}; for name in $(seq 100); do mkdir $name || break; sync . || :; done")
    on_node(lab, "dmesg | grep 'Aborting journal' && lvextend -L +512M pve/data")

    check = operator.fab("cluster.check", "--json")

    aborted = finding(check, "KRN-W-0004")
    assert "rootfs of CT 101" in aborted["message"]
    assert "guests at risk: 101 (storage local-lvm)" in aborted["evidence"]
    assert "pct fsck 101 --device rootfs" in check.out

    change(operator, "guest.shutdown", "101")
    assert b"recovering journal" in lab.exec(NODE, ["pct", "fsck", "101", "--device", "rootfs"])[1]
    change(operator, "guest.start", "101")
    on_node(lab, f"mkdir {CONTAINER_ROOT}/repaired && sync {CONTAINER_ROOT}")


def test_a_hung_nfs_mount_is_reported_and_does_not_block_other_storages(operator: Operator, lab: Lab) -> None:
    change(operator, "snapshot.create", "101", "one")
    on_node(lab, "nas hang")

    status = operator.status()

    assert status.findings == [("STO-E-0004", "nas")]
    assert "guests at risk: 104" in finding(status, "STO-E-0004")["evidence"]
    assert on_node(lab, "pgrep -xc stat || :") == "0", "no probe is left behind"
    # The client has cached the export's directories for up to a minute.
    on_node(lab, "echo 2 >/proc/sys/vm/drop_caches")
    assert operator.fab("snapshot.orphans", "--json").findings == [("SNP-W-0006", "nas")]
    change(operator, "snapshot.rollback", "101", "one", "--confirm", "101 one")

    on_node(lab, "nas resume")
    assert operator.until(seconds=120).exit == 0


def test_an_nfs_export_that_the_server_has_removed_is_critical(operator: Operator, lab: Lab) -> None:
    on_node(lab, "nas unexport")

    status = operator.status()

    assert status.findings == [("STO-E-0004", "nas")]
    assert "Permission denied" in status.out


def test_a_full_root_disk_is_critical_before_softdog_resets_the_node(operator: Operator, lab: Lab) -> None:
    on_node(lab, "ha-manager add ct:101 --state started")
    wait_for_script(lab, NODE, "ha-manager status | grep 'lrm pve01 (active, watchdog active'")
    on_node(lab, FILL_ROOT_DISK)

    for report in ("cluster.status", "ha.status"):
        result = operator.fab(report, "--json")
        assert result.exit == 5, report
        assert "a reset is imminent" in finding(result, "STO-E-0008")["message"]
    # The LRM cannot write its status file, so the file still says "active".
    result = poll_until(lambda: operator.fab("ha.status"), lambda result: "[HAV-E-0002]" in result.out, 45)
    assert "[HAV-E-0002]" in result.out
    assert lab.status()["nodes"][0]["boots"] == 1

    wait_for_second_boot(lab)
    why = operator.fab("node.why", NODE, COLUMNS="200").out

    assert "HA fence" in why
    assert "pmxcfs rejected all writes because the root disk was full" in why
    assert why.rstrip().endswith(f"runbook.show disk-full --set node={NODE}")


def test_the_advice_for_a_full_root_disk_prevents_the_reset(operator: Operator, lab: Lab) -> None:
    on_node(lab, "ha-manager add ct:101 --state started")
    wait_for_script(lab, NODE, "ha-manager status | grep 'lrm pve01 (active, watchdog active'")
    on_node(lab, FILL_ROOT_DISK)
    wait_for_script(lab, NODE, "journalctl -u pve-ha-lrm | grep '=> lost_agent_lock'")
    # pvefleet searches the journal of pmxcfs only if the LRM has not written its status for 15 s.
    wait_for_script(lab, NODE, "find /etc/pve/local/lrm_status ! -newermt '15 seconds ago' | grep .")

    on_node(lab, "rm /var/lib/vz/ballast")
    status = operator.status()
    assert "a reset is imminent" in finding(status, "PMX-E-0007")["message"]
    assert "systemctl restart pve-cluster" in status.out
    on_node(lab, "systemctl restart pve-cluster")

    wait_for_script(lab, NODE, "journalctl -u pve-ha-lrm | grep 'lost_agent_lock => active'")
    assert operator.until(seconds=180).exit == 0
    assert lab.status()["nodes"][0]["boots"] == 1


def test_a_resume_after_a_reset_during_a_snapshot_leads_to_its_deletion(operator: Operator, lab: Lab) -> None:
    on_node(lab, "qm set 100 --scsi1 local-lvm:1")
    on_node(lab, RESET_AFTER_NEXT_LVCREATE)
    assert operator.fab("snapshot.create", "100", "cut", "--yes", seconds=CHANGE_SECONDS).exit != 0
    wait_for_second_boot(lab)
    assert thin_snapshots(lab) == ["snap_vm-100-disk-0_cut"]
    run_id = operator.runs()[0]["id"]
    change(operator, "guest.unlock", "100")

    resume = operator.fab("run.resume", run_id, "--yes", seconds=CHANGE_SECONDS)

    assert resume.exit == 3, resume.out + resume.err
    assert "snapshot.delete 100 cut" in resume.out + resume.err
    change(operator, "snapshot.delete", "100", "cut", "--accept", "SNT-W-0006=the second disk lacks it")
    change(operator, "snapshot.create", "100", "cut")
    assert thin_snapshots(lab) == ["snap_vm-100-disk-0_cut", "snap_vm-100-disk-1_cut"]


def test_salvaged_thin_volume_keeps_its_data_and_its_snapshot_when_the_name_is_reused(lab: Lab) -> None:
    create = "lvcreate -V 4M -T pve/data -n vm-900-disk-0"
    on_node(lab, f"{create} && echo old | dd of=/dev/pve/vm-900-disk-0 conv=fsync")
    on_node(lab, "lvcreate -s -n snap_vm-900-disk-0_before pve/vm-900-disk-0")
    names = ("vm-900-disk-0", "snap_vm-900-disk-0_before")
    arguments = [argument for name in names for argument in (f"/dev/pve/{name}", f"/dev/pve/salvage-0-{name}", "-")]
    argv = ["/bin/sh", "-c", _RENAME, "pvefleet-rename", "900", *arguments]

    assert lab.exec(NODE, argv)[0] == 0
    assert lab.exec(NODE, argv)[0] == 0, "a resumed run repeats the script"
    on_node(lab, create)
    assert lab.exec(NODE, argv)[0] != 0

    for name in names:
        on_node(lab, f"lvchange -ay -K pve/salvage-0-{name}")
        assert on_node(lab, f"head -c 3 /dev/pve/salvage-0-{name}") == "old"
