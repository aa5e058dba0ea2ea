"""Tests for checking that a replication job has replicated its guest. A run takes its snapshot before it sends data."""

from __future__ import annotations

import pytest

from pvefleet.facts.storage.zfs import ZFS
from pvefleet.features.guests.replicas.snapshot_disks import job_has_replicated, job_has_snapshot
from pvefleet.model.replicas.jobs import JobPlace
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import make_storage_world


@pytest.mark.parametrize(
    ("age", "replicated"), [(300, True), (5, False)], ids=["last successful run", "run in progress"]
)
def test_only_the_snapshot_of_the_last_successful_run_proves_that_a_job_has_replicated(
    age: int, replicated: bool
) -> None:
    world = make_storage_world()
    world.job("100-0", "pve02", synced=300)
    world.pools.snapshot("vm-100-disk-0", f"__replicate_100-0_{int(NOW - age)}__", age, "pve01")
    facts, place = world.replication(ZFS), JobPlace("100-0", "pve01", "pve02")

    assert job_has_snapshot(facts, place=place).met
    assert job_has_replicated(facts, place=place).met is replicated
