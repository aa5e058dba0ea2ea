"""Has a replication job copied its guest? A run makes its own snapshot first, and then copies."""

from __future__ import annotations

import pytest

from pvefleet.facts.zfs import ZFS
from pvefleet.guests.replication_view import JobPlace
from pvefleet.guests.snapshot_disks import job_has_replicated, job_has_snapshot
from tests.support.replication_world import ReplicationWorld
from tests.support.world import NOW


@pytest.mark.parametrize(("age", "copied"), [(300, True), (5, False)], ids=["of the last good run", "of one under way"])
def test_only_the_snapshot_of_the_last_good_run_says_so(age: int, copied: bool) -> None:
    made = ReplicationWorld()
    made.job("100-0", "pve02", synced=300)
    made.pools.snapshot("vm-100-disk-0", f"__replicate_100-0_{int(NOW - age)}__", age, "pve01")
    facts, place = made.replication(ZFS), JobPlace("100-0", "pve01", "pve02")

    assert job_has_snapshot(facts, place=place).met
    assert job_has_replicated(facts, place=place).met is copied
