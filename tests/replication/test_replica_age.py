"""With the source dead, the snapshots on the target tell how old its copy is."""

from __future__ import annotations

import pytest

from pvefleet.cluster.replication_report import JobRow, JobState
from pvefleet.replication.status_and_list import replication_report
from tests.support.replication_reading import codes, report_of
from tests.support.replication_stage import copied
from tests.support.replication_world import HOUR, MINUTE, ReplicationWorld


@pytest.fixture
def world() -> ReplicationWorld:
    """Guest 100 of two disks, copied from pve01 to pve02, at last seven minutes ago; pve01 is dead."""
    world = ReplicationWorld(3)
    world.job("100-0", "pve02", synced=7 * MINUTE)
    world.shared.confs[("pve01", "qemu", 100)] += "scsi1: local-zfs:vm-100-disk-1,size=4G\n"
    for age in (22 * MINUTE, 7 * MINUTE):
        copied(world, 100, "pve01", "pve02", age=age)
        copied(world, 100, "pve01", "pve02", age=age, disk=1)
    world.kill("pve01")
    return world


def row(world: ReplicationWorld) -> JobRow:
    return report_of(world).jobs[0]


def test_the_age_is_known_though_nobody_can_be_asked(world: ReplicationWorld) -> None:
    seen = row(world)

    assert (seen.state, seen.lag_seconds) == (JobState.NOT_SEEN, 7 * MINUTE)
    assert seen.note == "pve01 could not be read; age taken from the snapshots on pve02"
    (hidden,) = [one for one in report_of(world).findings if one.code == "REP-I-0015"]
    assert hidden.evidence == ("100-0 to pve02: the replica is 7m old",)


def test_a_run_that_was_cut_counts_from_the_last_moment_of_all_disks(world: ReplicationWorld) -> None:
    copied(world, 100, "pve02", age=1 * MINUTE)

    assert row(world).lag_seconds == 7 * MINUTE


def test_a_copy_without_one_of_the_disks_has_no_age(world: ReplicationWorld) -> None:
    del world.pools.volumes["pve02"]["rpool/data/vm-100-disk-1"]

    assert row(world).lag_seconds is None


def test_with_its_target_dead_too_nobody_knows(world: ReplicationWorld) -> None:
    world.kill("pve02")

    seen = row(world)

    assert (seen.lag_seconds, seen.note) == (None, "pve01 could not be read")


def test_the_policy_holds_for_such_a_copy(world: ReplicationWorld) -> None:
    facts = world.replication()

    assert ("REP-W-0012", "100-0") in codes(replication_report(facts, rpo_seconds=5 * MINUTE))
    assert ("REP-W-0012", "100-0") not in codes(replication_report(facts, rpo_seconds=HOUR))


def test_a_node_without_zfs_is_no_finding() -> None:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02")
    world.pools.without.add("pve03")

    assert report_of(world).findings == ()
