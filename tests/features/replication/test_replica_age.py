"""Tests that the age of a replica is taken from the snapshots on the target when the source node is dead."""

from __future__ import annotations

import pytest

from pvefleet.features.replication.report import JobRow, JobState
from pvefleet.features.replication.status import replication_report
from tests.support.in_memory.state.replication import HOUR, MINUTE
from tests.support.in_memory.world import World, make_storage_world
from tests.support.replication_reports import codes_and_subjects, make_replication_report


@pytest.fixture
def world() -> World:
    """Return a cluster in which pve01 is dead and last replicated both disks of VM 100 to pve02 seven minutes ago."""
    world = make_storage_world(3)
    world.job("100-0", "pve02", synced=7 * MINUTE)
    world.shared.confs[("pve01", "qemu", 100)] += "scsi1: local-zfs:vm-100-disk-1,size=4G\n"
    for age in (22 * MINUTE, 7 * MINUTE):
        world.add_replicas(100, "pve01", "pve02", age=age)
        world.add_replicas(100, "pve01", "pve02", age=age, disk=1)
    world.kill("pve01")
    return world


def job_row(world: World) -> JobRow:
    return make_replication_report(world).jobs[0]


def test_replica_age_comes_from_the_target_snapshots_when_the_source_is_dead(world: World) -> None:
    row = job_row(world)

    assert (row.state, row.lag_seconds) == (JobState.NOT_SEEN, 7 * MINUTE)
    assert row.note == "pve01 could not be read; age taken from the snapshots on pve02"
    (hidden,) = [finding for finding in make_replication_report(world).findings if finding.code == "REP-I-0015"]
    assert hidden.evidence == ("100-0 to pve02: the replica is 7m old",)


def test_replica_age_after_an_interrupted_run_uses_the_last_snapshot_on_all_disks(world: World) -> None:
    world.add_replicas(100, "pve02", age=1 * MINUTE)

    assert job_row(world).lag_seconds == 7 * MINUTE


def test_replica_age_is_unknown_when_the_replica_lacks_a_disk(world: World) -> None:
    del world.pools.volumes["pve02"]["rpool/data/vm-100-disk-1"]

    assert job_row(world).lag_seconds is None


def test_replica_age_is_unknown_when_source_and_target_are_both_dead(world: World) -> None:
    world.kill("pve02")

    row = job_row(world)

    assert (row.lag_seconds, row.note) == (None, "pve01 could not be read")


def test_the_rpo_limit_applies_to_a_replica_whose_source_node_is_dead(world: World) -> None:
    facts = world.replication()

    assert ("REP-W-0012", "100-0") in codes_and_subjects(replication_report(facts, rpo_seconds=5 * MINUTE))
    assert ("REP-W-0012", "100-0") not in codes_and_subjects(replication_report(facts, rpo_seconds=HOUR))


def test_replication_status_reports_no_finding_for_an_unused_node_without_zfs() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02")
    world.pools.without.add("pve03")

    assert make_replication_report(world).findings == ()
