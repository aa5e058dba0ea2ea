"""What the next run of a job would take away on its target."""

from __future__ import annotations

import pytest

from pvefleet.facts.replica_files import REPLICA_FILES
from pvefleet.facts.zfs import ZFS
from pvefleet.guests.unreplicated_data import TargetOnlyData, target_only_data
from tests.support.replication_world import ReplicationWorld
from tests.support.world import NOW

DISK = "vm-100-disk-0"
VOLUME, DATASET = f"local-zfs:{DISK}", f"rpool/data/{DISK}"


def synced(age: int, number: int = 0) -> str:
    return f"__replicate_100-{number}_{int(NOW - age)}__"


@pytest.fixture
def world() -> ReplicationWorld:
    """Guest 100 on pve01, copied to pve02 five minutes ago."""
    world = ReplicationWorld(3)
    world.job("100-0", "pve02", synced=300)
    world.pools.snapshot(DISK, synced(300), 300, "pve01", "pve02")
    return world


def found(
    world: ReplicationWorld, *, source: str = "pve01", target: str = "pve02"
) -> tuple[TargetOnlyData, ...] | None:
    return target_only_data(world.replication(ZFS, REPLICA_FILES), "100-0", source=source, target=target)


def test_a_plain_copy_loses_nothing(world: ReplicationWorld) -> None:
    assert found(world) == ()


def test_where_no_volume_is_nothing_can_be_lost(world: ReplicationWorld) -> None:
    assert found(world, target="pve03") == ()


def test_what_a_former_source_wrote_after_its_last_run_would_go(world: ReplicationWorld) -> None:
    """The guest has moved to pve02; pve01 is back."""
    world.pools.volume("pve01", DISK, written=7_000_000)
    world.pools.snapshot(DISK, "before-upgrade", 60, "pve01")

    assert found(world, source="pve02", target="pve01") == (
        TargetOnlyData(VOLUME, DATASET, 7_000_000, ("before-upgrade",), unrelated=False),
    )


def test_a_copy_that_is_ahead_of_the_new_source_would_be_taken_back(world: ReplicationWorld) -> None:
    world.pools.snapshot(DISK, synced(300), 300, "pve03")
    world.pools.snapshot(DISK, synced(30, number=1), 30, "pve03")

    (tail,) = found(world, source="pve02", target="pve03") or ()

    assert tail.snapshots == (synced(30, number=1),)


def test_what_a_failed_run_has_left_on_the_target_is_no_loss(world: ReplicationWorld) -> None:
    world.states["pve01"]["100"]["local/pve02"] |= {"fail_count": 1, "last_try": int(NOW - 20)}
    world.pools.snapshot(DISK, synced(20), 20, "pve02")

    assert found(world) == ()


def test_an_old_snapshot_is_a_loss_only_while_the_configuration_has_it(world: ReplicationWorld) -> None:
    copy = world.pools.volume("pve02", DISK)
    copy.snapshots[:0] = [("kept", 1, 900), (synced(800), 2, 800)]
    assert found(world) == ()

    world.shared.confs["pve01", "qemu", 100] += "\n[kept]\nsnaptime: 1\n"

    assert found(world) == (TargetOnlyData(VOLUME, DATASET, 0, ("kept",), unrelated=False),)


def test_a_volume_of_another_origin_is_a_stranger(world: ReplicationWorld) -> None:
    world.pools.snapshot(DISK, "base", 4000, "pve03")

    assert found(world, target="pve03") == (TargetOnlyData(VOLUME, DATASET, 0, ("base",), unrelated=True),)


@pytest.mark.parametrize("written", [65536, 442368])
@pytest.mark.parametrize(("files", "may_be_harmless"), [("changed", [False]), ("unchanged", []), ("", [True])])
def test_the_files_of_a_container_decide_and_not_the_size(
    world: ReplicationWorld, written: int, files: str, may_be_harmless: list[bool]
) -> None:
    replica = world.pools.volume("pve02", DISK, written=written)
    replica.size, replica.files = None, files

    assert [data.may_be_harmless for data in found(world) or ()] == may_be_harmless


def test_a_scan_of_an_earlier_state_proves_nothing(world: ReplicationWorld) -> None:
    replica = world.pools.volume("pve02", DISK, written=57344)
    replica.size, replica.files = None, "unchanged"
    world["pve02"].overrides["replica-files"] = world.pools.scans("pve02")
    replica.written = 65536

    assert found(world)


def test_every_write_counts_after_ha_has_recovered_the_guest(world: ReplicationWorld) -> None:
    replica = world.pools.volume("pve02", DISK, written=57344)
    replica.size, replica.files = None, "unchanged"
    world.states = {}

    assert found(world)


def test_where_the_job_was_off_a_containers_smallest_write_counts(world: ReplicationWorld) -> None:
    """The container ran on pve02, which died and is back: its last order may be no more than a block."""
    copy = world.pools.volume("pve02", DISK, written=4096)
    copy.size, copy.files = None, "unchanged"
    assert found(world) == ()

    world.cfg = (world.cfg or "").replace("\ttarget pve02\n", "\ttarget pve02\n\tdisable\n")

    assert found(world) == (TargetOnlyData(VOLUME, DATASET, 4096, (), unrelated=False, may_be_harmless=True),)


def test_a_pool_that_was_not_read_is_no_proof(world: ReplicationWorld) -> None:
    world.kill("pve02")
    assert found(world) is None
