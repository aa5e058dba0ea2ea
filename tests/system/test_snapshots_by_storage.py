"""Tests for snapshot behaviour that depends on the storage type, and for cases that simple shell scripts get wrong."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from lab.client import Lab
from tests.support.scenarios.lab_snapshots import START_SLOW_SEND, clean_up_snapshots
from tests.system.conftest import Operator

__all__ = ["clean_up_snapshots"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


ADD_STORAGES = """\
cat >>/etc/pve/storage.cfg <<'END'
lvmthin: thin
\tvgname pve
\tthinpool data
\tcontent images
\tnodes pve01

rbd: ceph
\tpool guests
\tcontent images
\tnodes pve01

btrfs: btr
\tpath /srv/btr
\tcontent images
\tnodes pve01

END
qm create 194 --name spread --scsi0 thin:1 --scsi1 ceph:1 --scsi2 btr:1
"""
REMOVE_STORAGES = """\
qm unlock 194; qm destroy 194
sed -i '/^lvmthin: thin/,/^$/d; /^rbd: ceph/,/^$/d; /^btrfs: btr/,/^$/d' /etc/pve/storage.cfg
"""


@pytest.fixture
def multi_storage_vm(lab: Lab) -> Iterator[str]:
    """A VM with one disk each on LVM-thin, Ceph RBD and btrfs."""
    code, _, error = lab.exec("pve01", ["sh", "-c", ADD_STORAGES])
    assert code == 0, error
    yield "194"
    lab.exec("pve01", ["sh", "-c", REMOVE_STORAGES])


def test_lvm_thin_ceph_and_btrfs_roll_back_to_any_snapshot_and_keep_the_newer_ones(
    operator: Operator, lab: Lab, multi_storage_vm: str
) -> None:
    disks = "for disk in thin:vm-194-disk-0 ceph:vm-194-disk-0 btr:194/vm-194-disk-0.raw; do"
    for name in ("one", "two"):
        assert lab.exec("pve01", ["sh", "-c", f'{disks} echo {name} >"$(pvesm path $disk)"; done'])[0] == 0
        assert operator.fab("snapshot.create", multi_storage_vm, name, "--yes").exit == 0

    for name in ("one", "two"):
        rollback = operator.fab("snapshot.rollback", multi_storage_vm, name, "--confirm", f"{multi_storage_vm} {name}")
        assert rollback.exit == 0, rollback.err
        assert (
            lab.exec("pve01", ["sh", "-c", f'{disks} cat "$(pvesm path $disk)"; done'])[1].split()
            == [name.encode()] * 3
        )
    assert operator.fab("snapshot.orphans", "--guests", multi_storage_vm).exit == 0

    # Deleting one snapshot keeps the other. A rollback is refused if a disk lacks the snapshot, because LVM-thin would
    # remove the disk first.
    assert operator.fab("snapshot.delete", multi_storage_vm, "one", "--yes").exit == 0
    assert lab.exec("pve01", ["sh", "-c", 'rm "$(dirname "$(pvesm path thin:x)")"/snap_*_two'])[0] == 0
    refused = operator.fab(
        "snapshot.rollback", multi_storage_vm, "two", "--confirm", f"{multi_storage_vm} two", "--json"
    )
    assert (refused.exit, f"SNT-E-0018:{multi_storage_vm}" in refused.err) == (3, True), refused.err


def test_snapshot_orphans_finds_the_zfs_snapshot_that_a_forced_deletion_left_on_a_busy_disk(
    operator: Operator, lab: Lab
) -> None:
    sent = "rpool/data/vm-100-disk-0@sent"
    assert lab.exec("pve01", ["qm", "snapshot", "100", "sent"])[0] == 0
    assert lab.exec("pve01", ["sh", "-c", START_SLOW_SEND, "sh", "250", "zfs", "send", sent])[0] == 0

    assert lab.exec("pve01", ["qm", "delsnapshot", "100", "sent", "--force", "1"])[0] == 0

    found = operator.fab("snapshot.orphans", "--json")
    (orphan,) = found.document["orphans"]
    assert (found.exit, f"{orphan['dataset']}@{orphan['snapshot']}") == (4, sent)
    lab.exec("pve01", ["sh", "-c", "kill $(cat /run/sending)"])
    assert lab.exec("pve01", ["zfs", "destroy", sent])[0] == 0
    assert operator.fab("snapshot.orphans").exit == 0


def test_running_selector_ignores_a_stopped_vm_whose_name_contains_running(operator: Operator, lab: Lab) -> None:
    assert lab.exec("pve01", ["qm", "create", "195", "--name", "running-proxy", "--scsi0", "local-zfs:1"])[0] == 0
    try:
        by_word = lab.exec("pve01", ["sh", "-c", "qm list | awk '/running/ {print $1}'"])[1].split()
        plan = operator.fab("snapshot.create", "@running", "before", "--plan", "--json")

        assert b"195" in by_word
        steps = {step["id"] for step in plan.document["steps"]}
        assert "create/100" in steps
        assert "create/195" not in steps
    finally:
        lab.exec("pve01", ["qm", "destroy", "195"])


def test_snapshot_delete_plan_notes_a_possible_pause_for_qcow2_but_not_for_zfs(operator: Operator, lab: Lab) -> None:
    setup = "qm create 196 --name filed --scsi0 local:1,format=qcow2 && qm start 196 && qm snapshot 196 old"
    assert lab.exec("pve01", ["sh", "-c", f"{setup} && qm snapshot 100 old"])[0] == 0
    try:
        plan = operator.fab("snapshot.delete", "100,196", "old", "--plan", "--json")

        messages = {finding["code"]: finding["message"] for finding in plan.document["findings"]}
        assert messages["SNT-I-0024"] == "these VMs may pause while their qcow2 snapshots are deleted: 196"
    finally:
        lab.exec("pve01", ["sh", "-c", "qm stop 196; qm destroy 196"])


def test_ram_snapshot_that_would_break_replication_is_refused(operator: Operator, lab: Lab) -> None:
    assert lab.exec("pve02", ["sh", "-c", "qm set 101 --vmstatestorage local && qm start 101"])[0] == 0
    try:
        live = operator.fab("snapshot.create", "101", "live", "--ram", "--yes", "--json")
        assert (live.exit, "SNT-W-0023:101" in live.err) == (3, True), live.err
        assert operator.fab("snapshot.create", "101", "live", "--yes").exit == 0
    finally:
        lab.exec("pve02", ["sh", "-c", "qm stop 101; qm set 101 --delete vmstatestorage"])
