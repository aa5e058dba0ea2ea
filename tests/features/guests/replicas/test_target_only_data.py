"""Tests for detecting the data that the next run of a replication job would destroy on its target."""

from __future__ import annotations

import pytest

from pvefleet.facts.guests.replica_files import REPLICA_FILES
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.model.replicas.target_only import TargetOnlyData, target_only_data
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World, make_storage_world

DISK = "vm-100-disk-0"
VOLUME, DATASET = f"local-zfs:{DISK}", f"rpool/data/{DISK}"


def snapshot_name(age: int, number: int = 0) -> str:
    return f"__replicate_100-{number}_{int(NOW - age)}__"


@pytest.fixture
def world() -> World:
    """Return a cluster model in which guest 100 on pve01 was replicated to pve02 five minutes ago."""
    world = make_storage_world(3)
    world.job("100-0", "pve02", synced=300)
    world.pools.snapshot(DISK, snapshot_name(300), 300, "pve01", "pve02")
    return world


def data_at_risk(world: World, *, source: str = "pve01", target: str = "pve02") -> tuple[TargetOnlyData, ...] | None:
    return target_only_data(world.replication(ZFS, REPLICA_FILES), "100-0", source=source, target=target)


def test_an_unmodified_replica_has_no_data_that_replication_would_destroy(world: World) -> None:
    assert data_at_risk(world) == ()


def test_a_target_without_the_volume_has_no_data_that_replication_would_destroy(world: World) -> None:
    assert data_at_risk(world, target="pve03") == ()


def test_writes_and_snapshots_on_a_former_source_after_its_last_sync_count_as_data_loss(
    world: World,
) -> None:
    """The guest has failed over to pve02, and pve01 is online again."""
    world.pools.volume("pve01", DISK, written=7_000_000)
    world.pools.snapshot(DISK, "before-upgrade", 60, "pve01")

    assert data_at_risk(world, source="pve02", target="pve01") == (
        TargetOnlyData(VOLUME, DATASET, 7_000_000, ("before-upgrade",), unrelated=False),
    )


def test_a_target_only_snapshot_is_listed_as_data_that_replication_destroys(world: World) -> None:
    world.pools.snapshot(DISK, snapshot_name(300), 300, "pve03")
    world.pools.snapshot(DISK, snapshot_name(30, number=1), 30, "pve03")

    (data,) = data_at_risk(world, source="pve02", target="pve03") or ()

    assert data.snapshots == (snapshot_name(30, number=1),)


def test_a_snapshot_left_on_the_target_by_a_failed_replication_run_is_not_data_loss(world: World) -> None:
    world.states["pve01"]["100"]["local/pve02"] |= {"fail_count": 1, "last_try": int(NOW - 20)}
    world.pools.snapshot(DISK, snapshot_name(20), 20, "pve02")

    assert data_at_risk(world) == ()


def test_an_old_target_only_snapshot_is_data_loss_only_if_the_guest_configuration_lists_it(
    world: World,
) -> None:
    replica = world.pools.volume("pve02", DISK)
    replica.snapshots[:0] = [("kept", 1, 900), (snapshot_name(800), 2, 800)]
    assert data_at_risk(world) == ()

    world.shared.confs["pve01", "qemu", 100] += "\n[kept]\nsnaptime: 1\n"

    assert data_at_risk(world) == (TargetOnlyData(VOLUME, DATASET, 0, ("kept",), unrelated=False),)


def test_a_target_volume_without_a_common_snapshot_is_reported_as_unrelated(world: World) -> None:
    world.pools.snapshot(DISK, "base", 4000, "pve03")

    assert data_at_risk(world, target="pve03") == (TargetOnlyData(VOLUME, DATASET, 0, ("base",), unrelated=True),)


@pytest.mark.parametrize("written", [65536, 442368])
@pytest.mark.parametrize(("files", "may_be_harmless"), [("changed", [False]), ("unchanged", []), ("", [True])])
def test_data_loss_on_a_container_replica_depends_on_changed_files_and_not_on_bytes_written(
    world: World, written: int, files: str, may_be_harmless: list[bool]
) -> None:
    replica = world.pools.volume("pve02", DISK, written=written)
    replica.size, replica.files = None, files

    assert [data.may_be_harmless for data in data_at_risk(world) or ()] == may_be_harmless


def test_an_outdated_file_scan_does_not_prove_that_a_container_replica_is_unchanged(world: World) -> None:
    replica = world.pools.volume("pve02", DISK, written=57344)
    replica.size, replica.files = None, "unchanged"
    world["pve02"].overrides["replica-files"] = world.pools.scans("pve02")
    replica.written = 65536

    assert data_at_risk(world)


def test_any_write_to_a_container_replica_counts_as_data_loss_after_an_ha_recovery(world: World) -> None:
    replica = world.pools.volume("pve02", DISK, written=57344)
    replica.size, replica.files = None, "unchanged"
    world.states = {}

    assert data_at_risk(world)


def test_a_small_write_to_a_container_replica_counts_as_data_loss_if_the_job_is_disabled(
    world: World,
) -> None:
    """The container ran on pve02, which failed and is online again. Its last transaction may be a single block."""
    replica = world.pools.volume("pve02", DISK, written=4096)
    replica.size, replica.files = None, "unchanged"
    assert data_at_risk(world) == ()

    world.cfg = (world.cfg or "").replace("\ttarget pve02\n", "\ttarget pve02\n\tdisable\n")

    assert data_at_risk(world) == (TargetOnlyData(VOLUME, DATASET, 4096, (), unrelated=False, may_be_harmless=True),)


def test_data_loss_on_the_replication_target_is_unknown_when_its_pool_cannot_be_read(world: World) -> None:
    world.kill("pve02")
    assert data_at_risk(world) is None
