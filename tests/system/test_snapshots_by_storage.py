"""Snapshots where disks, names and memory are not as one thinks: by storage, and where short scripts go wrong."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from lab.client import Lab
from tests.support.scenarios.lab_snapshots import SEND, tidy
from tests.system.conftest import Operator

__all__ = ["tidy"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


OTHERS = """\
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
WITHOUT_OTHERS = """\
qm unlock 194; qm destroy 194
sed -i '/^lvmthin: thin/,/^$/d; /^rbd: ceph/,/^$/d; /^btrfs: btr/,/^$/d' /etc/pve/storage.cfg
"""


@pytest.fixture
def spread(lab: Lab) -> Iterator[str]:
    """A machine with a disk on LVM-thin, one on Ceph and one on btrfs."""
    code, _, said = lab.exec("pve01", ["sh", "-c", OTHERS])
    assert code == 0, said
    yield "194"
    lab.exec("pve01", ["sh", "-c", WITHOUT_OTHERS])


def test_lvm_thin_ceph_and_btrfs_go_back_to_any_snapshot_and_keep_the_newer_ones(
    operator: Operator, lab: Lab, spread: str
) -> None:
    disks = "for disk in thin:vm-194-disk-0 ceph:vm-194-disk-0 btr:194/vm-194-disk-0.raw; do"
    for name in ("one", "two"):
        assert lab.exec("pve01", ["sh", "-c", f'{disks} echo {name} >"$(pvesm path $disk)"; done'])[0] == 0
        assert operator.fab("snapshot.create", spread, name, "--yes").exit == 0

    for name in ("one", "two"):
        back = operator.fab("snapshot.rollback", spread, name, "--confirm", f"{spread} {name}")
        assert back.exit == 0, back.err
        assert (
            lab.exec("pve01", ["sh", "-c", f'{disks} cat "$(pvesm path $disk)"; done'])[1].split()
            == [name.encode()] * 3
        )
    assert operator.fab("snapshot.orphans", "--guests", spread).exit == 0

    # Deleting one leaves the other; without it on a disk nobody goes back: LVM-thin would remove the disk first.
    assert operator.fab("snapshot.delete", spread, "one", "--yes").exit == 0
    assert lab.exec("pve01", ["sh", "-c", 'rm "$(dirname "$(pvesm path thin:x)")"/snap_*_two'])[0] == 0
    refused = operator.fab("snapshot.rollback", spread, "two", "--confirm", f"{spread} two", "--json")
    assert (refused.exit, f"SNT-E-0018:{spread}" in refused.err) == (3, True), refused.err


def test_a_deletion_by_force_leaves_a_snapshot_on_a_busy_disk_that_is_found(operator: Operator, lab: Lab) -> None:
    sent = "rpool/data/vm-100-disk-0@sent"
    assert lab.exec("pve01", ["qm", "snapshot", "100", "sent"])[0] == 0
    assert lab.exec("pve01", ["sh", "-c", SEND, "sh", "250", "zfs", "send", sent])[0] == 0

    assert lab.exec("pve01", ["qm", "delsnapshot", "100", "sent", "--force", "1"])[0] == 0

    found = operator.fab("snapshot.orphans", "--json")
    (orphan,) = found.document["orphans"]
    assert (found.exit, f"{orphan['dataset']}@{orphan['snapshot']}") == (4, sent)
    lab.exec("pve01", ["sh", "-c", "kill $(cat /run/sending)"])
    assert lab.exec("pve01", ["zfs", "destroy", sent])[0] == 0
    assert operator.fab("snapshot.orphans").exit == 0


def test_who_runs_is_told_by_what_runs_and_not_by_a_name(operator: Operator, lab: Lab) -> None:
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


def test_a_machine_on_a_qcow2_file_stands_still_while_a_snapshot_goes_and_one_on_zfs_does_not(
    operator: Operator, lab: Lab
) -> None:
    made = "qm create 196 --name filed --scsi0 local:1,format=qcow2 && qm start 196 && qm snapshot 196 old"
    assert lab.exec("pve01", ["sh", "-c", f"{made} && qm snapshot 100 old"])[0] == 0
    try:
        plan = operator.fab("snapshot.delete", "100,196", "old", "--plan", "--json")

        said = {one["code"]: one["message"] for one in plan.document["findings"]}
        assert said["SNT-I-0024"] == "these VMs may pause while their qcow2 snapshots are deleted: 196"
    finally:
        lab.exec("pve01", ["sh", "-c", "qm stop 196; qm destroy 196"])


def test_memory_that_would_stop_replication_is_saved_only_once_that_is_accepted(operator: Operator, lab: Lab) -> None:
    assert lab.exec("pve02", ["sh", "-c", "qm set 101 --vmstatestorage local && qm start 101"])[0] == 0
    try:
        live = operator.fab("snapshot.create", "101", "live", "--ram", "--yes", "--json")
        assert (live.exit, "SNT-W-0023:101" in live.err) == (3, True), live.err
        assert operator.fab("snapshot.create", "101", "live", "--yes").exit == 0
    finally:
        lab.exec("pve02", ["sh", "-c", "qm stop 101; qm set 101 --delete vmstatestorage"])
