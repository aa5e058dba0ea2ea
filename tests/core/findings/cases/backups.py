"""Cases for the findings about snapshots and backups."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.core.finding import Finding
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.storage.volumes import VOLUMES
from pvefleet.facts.storage.zfs import SNAPSHOT_SIZES, ZFS
from pvefleet.features.guests.selector import parse
from pvefleet.features.recovery.guest_restore.listing_command import list_backups
from pvefleet.features.snapshots.listing import snapshot_list
from pvefleet.features.snapshots.orphans import find_orphans
from tests.core.findings.cases.case import Case
from tests.core.findings.cases.common import add_guest, with_guests
from tests.support.backup_scenarios import (
    add_snapshots,
    backup_checker,
    encrypt,
    make_backed_up_world,
    take_server_offline,
    with_restore_point,
)
from tests.support.fleets import fleet_of
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.backups import BackupStorage
from tests.support.in_memory.state.replication import DAY, HOUR
from tests.support.in_memory.world import World, make_storage_world


def snapshot_list_findings(world: World) -> Sequence[Finding]:
    return snapshot_list(world.guest_facts(states=False), parse("@all")).findings


def orphan_findings(world: World) -> Sequence[Finding]:
    sections = (REPLICATION, ZFS, SNAPSHOT_SIZES, VOLUMES)
    return find_orphans(world.guest_facts(*sections), parse("@all")).findings


def restore_point_findings(world: World) -> Sequence[Finding]:
    return list_backups(fleet_of(world), "@all").findings


def unresponsive_storage(world: World) -> None:
    world.storage_contents["pve01"] = {("nas", "nfs"): None}


def snapshot_section(name: str, more: str = "", at: float = NOW - HOUR) -> str:
    return f"\n[{name}]\ncores: 1\n{more}snaptime: {int(at)}\n"


CASES = (
    Case("SNP-W-0001", snapshot_list_findings, with_guests, add_guest(snapshot_section("s1", "snapstate: delete\n"))),
    Case(
        "SNP-I-0002",
        snapshot_list_findings,
        with_guests,
        add_guest(snapshot_section("s1", "snapstate: delete\n"), "pve02", unread=True),
    ),
    Case("SNP-W-0003", snapshot_list_findings, with_guests, add_guest("parent: lost\n")),
    Case("SNP-W-0004", snapshot_list_findings, with_guests, add_guest(snapshot_section("vzdump"))),
    Case("SNP-I-0005", snapshot_list_findings, with_guests, add_guest(snapshot_section("s1", at=NOW + 30 * DAY))),
    Case("SNP-W-0006", orphan_findings, make_storage_world, unresponsive_storage),
    Case("SNP-I-0007", backup_checker(), make_backed_up_world, lambda world: add_snapshots(world, 100, 11)),
    Case(
        "SNP-W-0008", backup_checker(max_snapshots=2), make_backed_up_world, lambda world: add_snapshots(world, 100, 3)
    ),
    Case(
        "SNP-I-0009",
        backup_checker(max_snapshots_exempt="vm100"),
        make_backed_up_world,
        lambda world: world.vm(100, "pve01", name="a"),
    ),
    Case("BKP-I-0001", backup_checker(), make_backed_up_world, lambda world: world.backup_jobs.clear()),
    Case(
        "BKP-W-0002",
        backup_checker(backup_rpo_seconds=DAY),
        make_backed_up_world,
        lambda world: world.backup_jobs.clear(),
    ),
    Case(
        "BKP-I-0011",
        backup_checker(),
        make_backed_up_world,
        lambda world: world.vm(100, "pve01", "scsi0: /dev/sdb,backup=0\n"),
    ),
    Case("BKP-I-0003", backup_checker(), make_backed_up_world, lambda world: world.listings.clear()),
    Case(
        "BKP-W-0004", backup_checker(backup_rpo_seconds=DAY), make_backed_up_world, lambda world: world.listings.clear()
    ),
    Case(
        "BKP-I-0005",
        backup_checker(),
        make_backed_up_world,
        lambda world: (world.backup_jobs.clear(), world.backup_task("pve01", 100, "no space")),
    ),
    Case(
        "BKP-W-0006",
        backup_checker(backup_rpo_seconds=DAY),
        make_backed_up_world,
        lambda world: world.backup_task("pve01", 100, "no space"),
    ),
    Case("BKP-I-0007", backup_checker(), make_backed_up_world, take_server_offline),
    Case("BKP-W-0008", backup_checker(backup_rpo_seconds=DAY), make_backed_up_world, take_server_offline),
    Case(
        "BKP-I-0009",
        backup_checker(backup_exempt="vm100"),
        make_backed_up_world,
        lambda world: world.vm(100, "pve01", name="a"),
    ),
    Case("BKP-W-0010", backup_checker(), make_backed_up_world, lambda world: encrypt(world, "pbs", "a")),
    Case(
        "BKP-W-0020",
        restore_point_findings,
        with_restore_point,
        lambda world: world.backup_storages["local"].offline_on.add("pve02"),
    ),
    Case(
        "BKP-W-0021",
        restore_point_findings,
        with_restore_point,
        lambda world: world.backup(100, None, encrypted=1),
    ),
    Case(
        "BKP-W-0022",
        restore_point_findings,
        with_restore_point,
        lambda world: world.backup(100, None, verification={"state": "failed"}),
    ),
    Case(
        "BKP-I-0023",
        restore_point_findings,
        with_restore_point,
        lambda world: world.backup_storages.update(usb=BackupStorage("dir", is_disabled=True)),
    ),
)
