"""A plan states how much a migration copies, and how long each guest is down."""

from __future__ import annotations

from typing import Any

import pytest

from pvefleet.engine import planning
from pvefleet.features.maintenance.drain_node import Drain
from pvefleet.features.maintenance.reboot_nodes import Reboot
from pvefleet.features.maintenance.undrain_node import Undrain
from pvefleet.features.migration.ha_migrate import MigrateGuest
from pvefleet.features.migration.migrate_and_failback import Failback, Migrate
from tests.support.drain_stage import make_drain_world
from tests.support.in_memory.world import World
from tests.support.plans import facts_for

ROOTFS = "memory: 64\nrootfs: thin:vm-{0}-disk-0,size={1}G\n"
LONG = "down for about 5h 10m at an assumed 1 Gbit/s"


def make_world(storage_options: str = "") -> World:
    world = make_drain_world()
    world.storage_cfg += f"\nlvmthin: thin\n\tthinpool data\n\tvgname pve\n\tcontent images,rootdir\n{storage_options}"
    for node in world.nodes.values():
        del node.overrides["room-storages"]
    world.ct(210, "pve02", ROOTFS.format(210, 2000), status="running")
    return world


def impact(world: World, procedure: Any) -> tuple[str, ...]:
    report = planning.plan(procedure, facts_for(procedure, world), ()).report
    assert not report.refusals, report.guests
    return report.impact


@pytest.mark.parametrize(
    ("procedure", "suffix"),
    [
        (Migrate("pve03", "210"), ""),
        (Drain("pve02"), ""),
        (Undrain("pve03", away=((210, "pve02"),)), ""),
        (Reboot(("pve02",)), ", each way"),
    ],
)
def test_a_plan_states_a_long_outage_and_needs_no_acceptance(procedure: Any, suffix: str) -> None:
    lines = impact(make_world(), procedure)

    assert [line for line in lines if "CT 210" in line] == [f"{LONG}{suffix}: CT 210"]
    assert lines[-1].startswith(f"to copy{suffix}: 2.0 TiB of disk data")


@pytest.mark.parametrize(
    ("datacenter", "storage", "expected"),
    [
        ("default=1,migration=51200", "", "down for about 11h 22m at the limit of 50.0 MiB/s"),
        ("default=51200", "restore=1", "down for about 11h 22m at the limit of 50.0 MiB/s"),
        ("migration=1", "default=102400", "down for about 5h 41m at the limit of 100.0 MiB/s"),
        ("migration=1", "migration=0", LONG),
        (None, "", f"{LONG} (bwlimit could not be read)"),
    ],
)
def test_the_downtime_follows_bwlimit(datacenter: str | None, storage: str, expected: str) -> None:
    world = make_world(storage and f"\tbwlimit {storage}\n")
    world.override("bandwidth-limits", (0, f" {datacenter}\n", "") if datacenter else (3, "", ""))

    assert impact(world, Migrate("pve03", "210"))[0] == f"{expected}: CT 210"


def test_a_container_with_a_volume_of_unknown_size_is_not_promised_a_short_downtime() -> None:
    world = make_world()
    world.ct(211, "pve02", ROOTFS.format(211, 1) + "unused0: thin:vm-211-disk-1\n", status="running")

    assert impact(world, Migrate("pve03", "211")) == (
        "down while an unknown amount of data is copied: CT 211",
        "to copy: 1.0 GiB of disk data, volumes of unknown size",
    )


def test_ha_migrations_state_a_long_outage() -> None:
    world = make_world()
    world.add("ct:210", "pve02")

    for procedure in (MigrateGuest("210", "pve03"), Migrate("pve03", "210"), Drain("pve02")):
        assert f"{LONG}: CT 210" in impact(world, procedure)


def test_a_zfs_volume_counts_with_its_used_space_or_with_the_writes_since_its_replica() -> None:
    world, name = make_world(), "subvol-211-disk-0"
    world.ct(211, "pve02", f"memory: 64\nrootfs: local-zfs:{name},size=2000G\n", status="running")
    world.pools.volume("pve02", name, used=50 * 2**30, written=20 * 2**30)
    world.job("211-0", "pve03", on="pve02", exists=False)
    world.pools.snapshot(name, "__replicate_211-0_1795230964__", 300, "pve02", "pve03")
    written = "to copy: 20.0 GiB of disk data"

    assert impact(world, Migrate("pve01", "211"))[-1] == "to copy: 50.0 GiB of disk data"
    assert impact(world, Migrate("pve03", "211")) == ("down for about 3m at an assumed 1 Gbit/s: CT 211", written)
    assert impact(world, Failback("pve03", "211")) == ("short downtime (restart migration): CT 211", written)


def test_only_the_longest_outages_get_their_own_impact_lines() -> None:
    world = make_world()
    for vmid in range(211, 215):
        world.ct(vmid, "pve02", ROOTFS.format(vmid, vmid), status="running")

    assert impact(world, Migrate("pve03", "210-214"))[3] == "down for up to about 32m: CT 211, CT 212"
