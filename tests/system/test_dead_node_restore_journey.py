"""The last lines restore a dead node's guests on LVM-thin, and lead them home without harming their old disks."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from lab.scenes import shell
from tests.advice.lab_backend import LabBackend, running_nodes
from tests.journeys import operator as journeys
from tests.journeys.dead_node import MAX_COMMANDS, MAX_LINES
from tests.system.conftest import FIRST_BLOCK, SETTLE_SECONDS, Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

HOME, SURVIVOR = "pve03", "pve01"
DISKS = {200: "scsi0", 201: "scsi1"}
STORAGES = (
    "\ndir: nas\n\tpath /srv/shared/nas\n\tcontent backup\n\tshared 1\n"
    "\nlvmthin: local-lvm\n\tvgname pve\n\tthinpool data\n\tcontent images,rootdir\n"
)


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Lab]:
    lab = Lab.up(tmp_path / "lab", block=free_block(FIRST_BLOCK), haste=2.5, tied=True, nodes=3, guests=0, ha=False)
    try:
        yield lab
    finally:
        lab.down()


def nodes_running(lab: Lab, vmid: int) -> list[str]:
    return [node for node in running_nodes(lab) if b"running" in lab.exec(node, ["qm", "status", str(vmid)])[1]]


def disk_path(vmid: int) -> str:
    return f"$(pvesm path $(qm config {vmid} | sed -n 's/^{DISKS[vmid]}: \\([^,]*\\).*/\\1/p'))"


def write(lab: Lab, text: str) -> None:
    for vmid in DISKS:
        (node,) = nodes_running(lab, vmid)
        shell(lab, node, f"printf '%-20s' '{text} {vmid}' | dd of={disk_path(vmid)} conv=notrunc,fsync status=none")


def not_running(lab: Lab, text: str, on: str = "") -> list[str]:
    """Return a line for each guest that does not run exactly once, with *text* on its disk."""
    problems = []
    for vmid in DISKS:
        nodes = nodes_running(lab, vmid)
        if len(nodes) != 1 or on not in ("", nodes[0]):
            problems.append(f"VM {vmid} runs on {nodes}")
        elif (found := shell(lab, nodes[0], f"head -c 20 {disk_path(vmid)}").strip()) != f"{text} {vmid}":
            problems.append(f"VM {vmid} has the data {found!r}")
    return problems


def wait_for_members(lab: Lab, count: int) -> None:
    script = f"until corosync-quorumtool -s | grep -q '^Total votes: *{count}$'; do sleep 0.5; done"
    shell(lab, SURVIVOR, script, seconds=SETTLE_SECONDS)


def test_last_lines_restore_the_guests_and_bring_them_home_beside_their_old_disks(site: Lab) -> None:
    inventory = site.hosts_toml
    inventory.write_text(re.sub(r"\[clusters\.lab\.nodes\.\w+\.bmc\]\n(?:.+\n)+", "", inventory.read_text()))
    shell(site, HOME, "mkdir -p /srv/shared/nas; cat >>/etc/pve/storage.cfg", stdin=STORAGES)
    for vmid, key in DISKS.items():
        shell(site, HOME, f"qm create {vmid} --name vm{vmid} --memory 16 --{key} local-lvm:1 && qm start {vmid}")
    write(site, "backed up")
    shell(site, HOME, "vzdump 200 201 --storage nas && qm snapshot 200 before")
    write(site, "not backed up")
    site.kill(HOME)
    wait_for_members(site, 2)
    workstation = Operator(inventory)
    operator = journeys.Operator(LabBackend(site, workstation, {}), off={HOME: "plug pulled"}, settle_seconds=1.0)

    rescue = operator.reach(lambda: not_running(site, "backed up"))

    print(rescue)
    write(site, "rescued")
    operator.off.clear()
    site.start(HOME)
    wait_for_members(site, 3)
    workstation.until(("FOV-W-0040", HOME), others=True, states={HOME: "online"})

    way_back = operator.reach(lambda: not_running(site, "rescued", on=HOME))

    print(way_back)
    assert workstation.status().exit == 0
    pool = shell(site, HOME, f"dirname {disk_path(200)}").strip()
    shell(site, HOME, "for id in 200 201; do qm stop $id && qm destroy $id || exit; done")
    for vmid in DISKS:
        assert (
            shell(site, HOME, f"head -c 20 {pool}/salvage-*[0-9]-vm-{vmid}-disk-0").strip() == f"not backed up {vmid}"
        )
    assert shell(site, HOME, f"head -c 20 {pool}/salvage-*[0-9]-snap_vm-200-disk-0_before").strip() == "backed up 200"
    assert len(rescue.commands) <= MAX_COMMANDS
    assert rescue.line_count <= MAX_LINES
    assert len(way_back.commands) <= 1 + MAX_COMMANDS
