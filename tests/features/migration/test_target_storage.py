"""``guest.migrate --target-storage``. test_native_verdicts.py covers the storage types and volume formats."""

from __future__ import annotations

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.engine import planning
from pvefleet.engine.codec import decode, encode
from pvefleet.engine.reports.runs import PlanReport
from pvefleet.features.guests.placement.storage_map import StorageMap
from pvefleet.features.migration.migrate_and_failback import Migrate
from tests.support.drain_stage import make_empty_world
from tests.support.in_memory.state.pools import Volume
from tests.support.in_memory.world import World
from tests.support.plans import facts_for


@pytest.fixture
def world() -> World:
    """Return a cluster with two guests in a pool that only pve02 has."""
    world = make_empty_world()
    world.storage_cfg += "\nzfspool: old\n\tpool old\n\tcontent images,rootdir\n\tnodes pve02\n"
    world.vm(100, "pve02", "memory: 64\nscsi0: old:vm-100-disk-0,size=4G\n", status="running")
    world.ct(101, "pve02", "memory: 64\nrootfs: old:subvol-101-disk-0,size=9000G\n", status="stopped")
    world.pools.volumes["pve02"] = {"old/vm-100-disk-0": Volume(), "old/subvol-101-disk-0": Volume(size=None)}
    return world


def plan(world: World, guests: str, mapping: str) -> PlanReport:
    procedure = Migrate("pve03", guests, storage_map=StorageMap.parse(mapping))
    assert decode(Migrate, encode(procedure)) == procedure
    return planning.plan(procedure, facts_for(procedure, world), ()).report


@pytest.mark.parametrize("mapping", ["local-zfs", "old:local-zfs"])
def test_a_target_storage_lets_guests_move_to_a_node_without_their_pool(world: World, mapping: str) -> None:
    report = plan(world, "100,101", mapping)

    assert plan(world, "100,101", "1").refusals
    assert not report.refusals
    assert f" --targetstorage {mapping}" in str(report.steps[0].commands)
    assert f"pct migrate 101 pve03 --target-storage {mapping}" in str(report.steps[1].commands)
    assert report.guests[1].why.startswith("storage local-zfs on pve03 would be 812.0 GiB too small")


def test_a_target_storage_is_refused_if_ha_or_replication_would_ignore_it(world: World) -> None:
    world.add("vm:100", "pve02")
    world.job("101-0", "pve01", on="pve02", exists=False)

    vm, container = plan(world, "100,101", "local-zfs").guests

    assert vm.why.startswith("HA ignores the target storage")
    assert container.why.endswith("replication.delete 101-0")


def test_an_undefined_target_storage_is_refused(world: World) -> None:
    assert plan(world, "100", "tnak").guests[0].why == "target storage tnak is not defined"


@pytest.mark.parametrize("mapping", ["aa,bb", "aa:bb,aa:cc", "aa:", "--force", "1,aa", "aa:bb:cc", " "])
def test_an_invalid_storage_mapping_is_a_usage_error(mapping: str) -> None:
    with pytest.raises(UsageError, match="--target-storage"):
        StorageMap.parse(mapping)
