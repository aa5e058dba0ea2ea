"""Snapshots, migration and failover of guests whose disks are RBD images on real Ceph."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab import ceph_faults
from lab.client import Lab
from lab.scenes import shell
from tests.support.ceph_lab import TIMEOUT, lab_with_ceph
from tests.support.labs import mark_lab_for_replacement
from tests.support.waiting import wait_for_script
from tests.system.conftest import CHANGE_SECONDS, Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(TIMEOUT)]

NODE = "pve02"
IMAGES = {"200": ("vm/vm-200-disk-0", "vm/tenant/vm-200-disk-0"), "201": ("vm/vm-201-disk-0",)}
"""The images of each guest. The two disks of VM 200 have the same name in different namespaces."""
CREATE_GUESTS = """\
set -e
rbd namespace create vm/tenant
pvesm add rbd tenant --pool vm --namespace tenant --monhost '10.77.0.1 10.77.0.3' --content images
pvesm add rbd alias --pool vm --krbd 1 --content rootdir
qm create 200 --name database --onboot 1 --scsi0 ceph:0.01 --scsi1 tenant:0.01
pct create 201 local:vztmpl/debian.tar.zst --hostname proxy --rootfs alias:0.01
"""
REMOVE_GUESTS = """\
qm stop 200; qm destroy 200; pct stop 201; pct destroy 201
rbd namespace remove vm/tenant
sed -i '/^rbd: tenant/,/^$/d; /^rbd: alias/,/^$/d' /etc/pve/storage.cfg
rm -f /etc/pve/priv/ceph/tenant.* /etc/pve/priv/ceph/alias.*
"""
WRITE = r"""
{ printf 'rbd diff v1\nw\0\0\0\0\0\0\0\0\100\0\0\0\0\0\0\0'; printf '%-64se' "$1"; } | rbd import-diff - "$2"
"""
"""Writes the text $1, padded to 64 bytes, to the start of the image $2."""


@pytest.fixture
def lab_cluster(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    return lab_with_ceph(tmp_path_factory, osds=1)


@pytest.fixture(autouse=True)
def guests(lab: Lab) -> Iterator[None]:
    shell(lab, NODE, CREATE_GUESTS)
    yield
    if lab.exec("pve01", ["test", "-e", f"/etc/pve/nodes/{NODE}/qemu-server/200.conf"])[0] == 0:
        lab.exec(NODE, ["sh", "-c", REMOVE_GUESTS])


def write(lab: Lab, vmid: str, text: str) -> None:
    """Write *text* and the image's name to each disk of a guest."""
    for image in IMAGES[vmid]:
        shell(lab, "pve01", WRITE, f"{text} {image}", image)


def assert_content(lab: Lab, vmid: str, text: str) -> None:
    for image in IMAGES[vmid]:
        assert shell(lab, "pve01", f"rbd export {image} - | head -c 64").strip() == f"{text} {image}"


def snapshots(lab: Lab, image: str) -> list[str]:
    return [row["name"] for row in json.loads(shell(lab, "pve01", f"rbd snap ls {image} --format json"))]


def test_guests_on_rbd_roll_back_to_any_snapshot_and_keep_the_others(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    for name in ("one", "before-the-upgrade"):
        for vmid in IMAGES:
            write(lab, vmid, name)
        operator.change(tmp_path, "snapshot.create", "200,201", name)
    assert operator.fab("snapshot.orphans").exit == 0

    for vmid, name in (("200", "one"), ("201", "one"), ("200", "before-the-upgrade")):
        operator.change(tmp_path, "snapshot.rollback", vmid, name, "--confirm", f"{vmid} {name}")
        assert_content(lab, vmid, name)

    operator.change(tmp_path, "snapshot.delete", "200,201", "one")
    for image in (*IMAGES["200"], *IMAGES["201"]):
        assert snapshots(lab, image) == ["before-the-upgrade"]

    shell(lab, NODE, "rbd snap rm vm/tenant/vm-200-disk-0@before-the-upgrade")
    refused = operator.fab("snapshot.rollback", "200", "before-the-upgrade", "--plan", "--json")
    assert (refused.exit, ("SNT-E-0018", "200") in refused.findings) == (3, True), refused.out


def test_printed_commands_remove_exactly_the_orphans_in_namespaces_and_on_aliased_pools(
    operator: Operator, lab: Lab
) -> None:
    default, tenant = IMAGES["200"]
    shell(lab, NODE, "qm start 200 && qm snapshot 200 one --vmstate 1 && pct snapshot 201 one")
    for orphan in (f"{tenant}@vzdump", f"{default}@'one more'", "vm/vm-201-disk-0@vzdump", f"{default}@cloned"):
        shell(lab, NODE, f"rbd snap create {orphan}")
    shell(lab, NODE, f"rbd snap protect {default}@cloned && rbd clone {default}@cloned vm/clone")
    # Proxmox VE ignores this file, because the storage is not in an external cluster.
    shell(lab, NODE, r"printf '[global]\nmon_host = 10.77.0.1:1\n' >/etc/pve/priv/ceph/alias.conf")

    report = operator.fab("snapshot.orphans", "--json")

    orphans = {f"{orphan['dataset']}@{orphan['snapshot']}": orphan for orphan in report.document["orphans"]}
    assert (report.exit, report.findings) == (4, [])
    assert sorted(orphans) == [
        "alias:vm-201-disk-0@vzdump",
        "ceph:vm-200-disk-0@cloned",
        "ceph:vm-200-disk-0@one more",
        "tenant:vm-200-disk-0@vzdump",
    ]
    protected = orphans.pop("ceph:vm-200-disk-0@cloned")
    assert (protected["command"], shell(lab, NODE, protected["inspection"]).split()) == ("", ["vm/clone"])
    assert orphans.pop("ceph:vm-200-disk-0@one more")["command"] == ""
    shell(lab, NODE, f"rbd snap rm {default}@'one more'")
    for removable in orphans.values():
        shell(lab, removable["node"], removable["command"])
    remaining = [snapshots(lab, image) for image in (default, tenant, *IMAGES["201"])]
    assert remaining == [["one", "cloned"], ["one"], ["one"]]
    shell(lab, NODE, f"rbd rm vm/clone && rbd snap unprotect {default}@cloned && rbd snap rm {default}@cloned")
    assert operator.fab("snapshot.orphans").exit == 0


def test_a_backup_of_rbd_disks_is_restored_with_their_content(lab: Lab) -> None:
    write(lab, "200", "saved")
    shell(lab, NODE, "vzdump 200 --storage local && qm destroy 200")
    assert "vm-200" not in shell(lab, NODE, "rbd ls vm; rbd ls vm/tenant")

    shell(lab, NODE, "cd /var/lib/vz/dump && qmrestore $PWD/vzdump-qemu-200-*.zst 200 && rm vzdump-qemu-200-*")

    assert_content(lab, "200", "saved")


def test_a_full_pool_refuses_snapshots_and_rollbacks_but_allows_a_deletion(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    shell(lab, NODE, "pct snapshot 201 one")
    ceph_faults.fill(lab)
    try:
        for command in (("snapshot.create", "201", "two"), ("snapshot.rollback", "201", "one")):
            refused = operator.fab(*command, "--plan", "--json")
            assert (refused.exit, ("CEP-E-0012", "vm") in refused.findings) == (3, True), refused.out
        operator.change(tmp_path, "snapshot.delete", "201", "one")
        assert snapshots(lab, *IMAGES["201"]) == []
    finally:
        ceph_faults.free_space(lab)


def test_guests_on_rbd_migrate_and_fail_over_without_losing_data_or_snapshots(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    mark_lab_for_replacement()
    shell(lab, NODE, "qm snapshot 200 one && qm start 200 && pct set 201 --onboot 1 && pct start 201")
    operator.change(tmp_path, "guest.migrate", "--guests", "200,201", "--to", "pve03")
    assert shell(lab, "pve03", "qm status 200; pct status 201").count("running") == 2

    for vmid in IMAGES:
        write(lab, vmid, "latest")
    lab.kill("pve03")
    wait_for_script(lab, "pve01", "corosync-quorumtool -s | grep -q 'Total votes: *2'")
    failover = ("guest.failover", "--lost", "pve03")
    plan = operator.fab(*failover, "--plan", "--json", seconds=CHANGE_SECONDS)
    assert plan.exit == 0, plan.out
    assert "data loss" not in plan.document["confirmation"]
    operator.change(tmp_path, *failover, "--confirm", plan.document["confirmation"])

    targets = {row["guest"]: row["target"] for row in plan.document["guests"]}
    assert "running" in shell(lab, targets[200], "qm status 200")
    assert "running" in shell(lab, targets[201], "pct status 201")
    for vmid in IMAGES:
        assert_content(lab, vmid, "latest")
    assert [snapshots(lab, image) for image in IMAGES["200"]] == [["one"], ["one"]]
