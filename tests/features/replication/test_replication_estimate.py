"""The plan of a replication states how much data the next run sends, and how long that takes."""

from __future__ import annotations

import pytest

from pvefleet.engine import planning
from pvefleet.features.guests.replicas.jobs import JobSettings
from pvefleet.features.replication.apply import ApplyJobs
from pvefleet.features.replication.create import CreateJob
from pvefleet.features.replication.declared_jobs import Declaration
from pvefleet.features.replication.run import RunJob
from pvefleet.features.replication.update import EnableJob
from tests.support.in_memory.world import World, make_storage_world
from tests.support.plans import facts_for

LIMITED = JobSettings("*/15", rate=2.0)
DURATION = "in about 35m at the limit of 1.9 MiB/s"


@pytest.fixture
def world() -> World:
    world = make_storage_world(3)
    world.vm(100, "pve01", "scsi0: local-zfs:vm-100-disk-0,size=4G\n")
    world.add_replicas(100, "pve01", "pve02")
    return world


def impact(world: World, change) -> tuple[str, ...]:
    return planning.plan(change, facts_for(change, world), ()).report.impact


def test_a_first_run_sends_the_whole_disk_at_the_rate_of_its_job(world: World) -> None:
    world.job("100-0", "pve03", rate=2, synced=None)

    assert impact(world, RunJob("100-0")) == (f"no downtime; to copy: 4.0 GiB of disk data, {DURATION}",)


def test_a_later_run_sends_only_the_changes(world: World) -> None:
    world.job("100-0", "pve02", rate=2)
    world.pools.volumes["pve01"]["rpool/data/vm-100-disk-0"].written = 2**20

    assert impact(world, RunJob("100-0")) == ("no downtime; to copy: 1.0 MiB of disk data",)


def test_the_amount_is_unknown_if_a_pool_was_not_read(world: World) -> None:
    world.job("100-0", "pve02")
    world["pve02"].overrides["zfs-datasets"] = (124, "", "")
    change = RunJob("100-0")
    facts = facts_for(change, world)

    assert change.impact(change.premise(facts), facts) == ("no downtime; to copy: changes of unknown size",)


each_new_replica = pytest.mark.parametrize(
    "change",
    [
        CreateJob(100, "pve03", LIMITED),
        ApplyJobs((Declaration("100", ("pve03",), LIMITED, comments=False),)),
        EnableJob("100-0"),
    ],
    ids=lambda change: change.name,
)


@each_new_replica
def test_the_plan_of_a_new_replica_states_a_long_first_run(world: World, change) -> None:
    if isinstance(change, EnableJob):
        world.job("100-0", "pve03", rate=2, disable=1)

    assert f"the next run of job 100-0 copies 4.0 GiB {DURATION}" in impact(world, change)


@each_new_replica
@pytest.mark.parametrize("node", ["pve01", "pve03"])
def test_the_duration_of_a_first_run_is_unknown_if_a_pool_was_not_read(world: World, change, node: str) -> None:
    if isinstance(change, EnableJob):
        world.job("100-0", "pve03", disable=1)
    world[node].overrides["zfs-datasets"] = (124, "", "")
    facts = facts_for(change, world)

    assert "the size and duration of the next run are unknown: job 100-0" in change.impact(change.premise(facts), facts)
