"""Rescues with a second failure. The operator follows the last lines; the disks and the processes show the result."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from lab.scenes import shell
from tests.campaign.cluster import Cluster, new_cluster
from tests.support.changed_cluster import on_both_zfs
from tests.support.labs import stop_shared_labs, wants_systemd
from tests.support.second_failures import Guest, Site
from tests.system.conftest import FIRST_BLOCK

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1500)]

HOME, TAKEOVER = "pve03", "pve01"
VM = Guest(100)
CONTAINER = Guest(101, ("rootfs",))
TWO_DISKS = Guest(102, ("scsi0", "scsi1"))
THIN = Guest(103, storage="local-lvm")
START_OWED, NODE_IS_BACK, UNSALVAGED = "HLD-W-0002", "FOV-W-0040", "FOV-W-0020"


@pytest.fixture
def site(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Site]:
    with new_cluster(tmp_path, zfs=getattr(request, "param", "") == "real", ha=False) as cluster:
        yield Site(cluster)


@pytest.fixture
def systemd_site(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Site]:
    """pvefleet recognizes a crash by the node's uptime, which only a lab with real systemd resets at a boot."""
    stop_shared_labs()
    block, systemd = free_block(FIRST_BLOCK), wants_systemd(request)
    lab = Lab.up(tmp_path, guests=0, ha=False, systemd=systemd, block=block, tied=True)
    try:
        yield Site(Cluster(lab))
    finally:
        lab.down()


def fail_over_and_repair_home(site: Site, guests: Sequence[Guest]) -> None:
    """Leave the guests running on TAKEOVER. Both that node and HOME have a write that the other lacks."""
    for guest in guests:
        site.create(HOME, guest)
        site.write("replicated", guest)
        site.replicate(HOME, guest, TAKEOVER)
    site.write("unreplicated", *guests)
    site.fail(HOME)
    site.reach(lambda: site.problems(guests, "replicated", on=TAKEOVER))
    site.write("rescued", *guests)
    site.repair(HOME)
    site.status_with(NODE_IS_BACK)


@on_both_zfs
def test_guests_run_from_their_old_or_salvaged_disks_if_the_takeover_node_dies(site: Site) -> None:
    """VM is not salvaged yet. The others are, and an unfinished replica has taken the names of TWO_DISKS."""
    salvaged = (CONTAINER, TWO_DISKS)
    guests = (VM, *salvaged)
    fail_over_and_repair_home(site, guests)
    assert site.type(f"pvefleet guest.salvage {HOME} --guests 101,102") == 0
    for guest in salvaged:
        assert site.salvaged(HOME, guest) == guest.disks_with("replicated", "unreplicated")
    site.stall_full_transfer(TAKEOVER, TWO_DISKS, HOME)

    site.fail(TAKEOVER)
    site.reach(lambda: site.problems(guests, "replicated", "unreplicated", on=HOME))

    # The error handler of a full import destroys the dataset that has the disk's name.
    site.cluster.expire_dead_connections()
    # On real ZFS, the transfer stalls later, so the second disk also remains, with its first snapshot.
    assert ["scsi0", "replicated", "rescued"] in site.volumes(HOME, TWO_DISKS, "old-*-")
    site.write("home", *guests)
    site.repair(TAKEOVER)
    site.status_with(UNSALVAGED)
    site.follow_to_ok()

    site.write("later", *guests)
    writes = ("replicated", "unreplicated", "home", "later")
    assert site.problems(guests, *writes, on=HOME) == []
    for guest in guests:
        site.replicate(HOME, guest)
        assert site.volumes(TAKEOVER, guest) == guest.disks_with(*writes)
        assert site.salvaged(TAKEOVER, guest) == guest.disks_with("replicated", "rescued")
    for guest in guests:
        site.roll_back_to_salvage_snapshot(HOME, guest)
        assert site.volumes(HOME, guest) == guest.disks_with("replicated", "unreplicated")


@pytest.mark.systemd
def test_start_of_a_guest_without_a_copy_stays_owed_through_two_failures_of_its_node(systemd_site: Site) -> None:
    site = systemd_site
    site.create(HOME, VM)
    site.write("only", VM)
    site.fail(HOME)
    site.follow()

    site.repair(HOME)
    assert site.status_with(START_OWED).exit != 0
    site.fail(HOME)
    site.repair(HOME)
    assert site.status_with(START_OWED).exit != 0
    assert site.running_on(VM) == []

    site.follow_to_ok()
    assert site.problems([VM], "only", on=HOME) == []


@pytest.mark.systemd
def test_start_is_owed_again_if_the_takeover_node_dies_and_returns_unnoticed(systemd_site: Site) -> None:
    site = systemd_site
    fail_over_and_repair_home(site, [VM])
    assert START_OWED not in dict(site.workstation.status().findings)

    site.fail(TAKEOVER)
    site.repair(TAKEOVER)
    assert site.running_on(VM) == []
    site.status_with(START_OWED)

    site.follow_to_ok()
    assert site.problems([VM], "replicated", "rescued") == []
    assert site.salvaged(HOME, VM) == VM.disks_with("replicated", "unreplicated")


@pytest.mark.systemd
@pytest.mark.parametrize("guest", [VM, THIN], ids=["ZFS", "LVM-thin"])
def test_no_disk_is_forgotten_if_the_target_of_a_restore_dies_after_the_home_has_returned(
    systemd_site: Site, guest: Guest
) -> None:
    site = systemd_site
    site.add_backup_and_thin_storage()
    site.create(HOME, guest)
    site.write("saved", guest)
    shell(site.lab, HOME, f"vzdump {guest.vmid} --storage nas")
    site.write("unsaved", guest)
    site.fail(HOME)
    site.reach(lambda: site.problems([guest], "saved"))
    site.write("rescued", guest)
    (target,) = site.running_on(guest)
    site.repair(HOME)
    site.status_with(NODE_IS_BACK)

    site.fail(target)
    site.reach(lambda: site.problems([guest], "saved", "unsaved", on=HOME))
    site.write("later", guest)
    site.repair(target)
    site.status_with(UNSALVAGED)
    site.follow_to_ok()

    assert site.problems([guest], "saved", "unsaved", "later", on=HOME) == []
    assert site.salvaged(target, guest) == guest.disks_with("saved", "rescued")
    assert [node for node in site.lab.names for _ in site.volumes(node, guest)] == [HOME]
    if guest is THIN:
        assert site.salvaged(HOME, guest) == guest.disks_with("saved", "unsaved"), "the snapshot of the failover"


@pytest.mark.systemd
def test_guest_returns_to_its_old_storage_if_the_target_of_a_restore_dies(systemd_site: Site) -> None:
    site, restored = systemd_site, replace(THIN, storage="local-zfs")
    site.add_backup_and_thin_storage()
    site.create(HOME, THIN)
    site.write("saved", THIN)
    shell(site.lab, HOME, f"vzdump {THIN.vmid} --storage nas")
    site.write("unsaved", THIN)
    site.fail(HOME)
    assert site.type(f"pvefleet guest.restore {THIN.vmid} --storage local-zfs --off {HOME}='plug pulled'") == 0
    site.write("rescued", restored)
    (target,) = site.running_on(THIN)
    site.repair(HOME)
    site.status_with(NODE_IS_BACK)

    site.fail(target)
    site.reach(lambda: [] if site.running_on(THIN) else ["the guest is down"])
    site.write("later", THIN)
    site.repair(target)
    site.status_with(UNSALVAGED)
    site.follow_to_ok()

    assert site.problems([THIN], "saved", "unsaved", "later", on=HOME) == []
    assert site.salvaged(target, restored) == THIN.disks_with("saved", "rescued")
