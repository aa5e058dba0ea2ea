"""Tests that plans for new replicas show the resulting pool usage and keep the same reserve as a migration."""

from __future__ import annotations

from typing import Any

import pytest

from pvefleet.engine import planning
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import PlanReport
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.features.guests.needs import needs_from_config
from pvefleet.features.guests.placement.replica_space import capacity_findings
from pvefleet.features.guests.placement.target_node import target_node
from pvefleet.features.guests.replicas.jobs import JobSettings
from pvefleet.features.guests.replicas.snapshot_disks import pools_by_node
from pvefleet.features.replication.apply import ApplyJobs
from pvefleet.features.replication.create import CreateJob
from pvefleet.features.replication.declared_jobs import Declaration
from pvefleet.features.replication.update import EnableJob
from pvefleet.model.replicas.jobs import JobPlace, replication_view
from tests.support.in_memory.state.pools import GIB
from tests.support.in_memory.world import World, make_storage_world
from tests.support.plans import facts_for

SETTINGS = JobSettings("*/15")
CHANGES = (
    CreateJob(100, "pve03", SETTINGS),
    ApplyJobs((Declaration("100", ("pve03",), SETTINGS, comments=False),)),
    EnableJob("100-0"),
)


def cluster(free_gib: float) -> World:
    """Return a cluster in which VM 100 has a disk of 4 GiB on pve01, and pve03 has a pool of 100 GiB or more."""
    world = make_storage_world(3)
    world.vm(100, "pve01", "scsi0: local-zfs:vm-100-disk-0,size=4G\n")
    world.add_replicas(100, "pve01")
    free = world.pools.free["pve03"] = int(free_gib * GIB)
    _, listing, _ = world.answer("pve03", "zfs-datasets")
    used = str(listing).replace("\tfilesystem\t96\t", f"\tfilesystem\t{max(0, 100 * GIB - free)}\t")
    world["pve03"].overrides["zfs-datasets"] = (0, used, "")
    return world


def plan(change: Procedure[Any], free_gib: float, *accepts: Accept) -> PlanReport:
    world = cluster(free_gib)
    if isinstance(change, EnableJob):
        world.job("100-0", "pve03", disable=1)
    return planning.plan(change, facts_for(change, world, accepts), accepts).report


@pytest.mark.parametrize("change", CHANGES, ids=lambda change: change.name)
def test_the_plan_for_a_new_replica_shows_the_resulting_zfs_pool_usage(change: Procedure[Any]) -> None:
    assert plan(change, 50).impact == ("ZFS pool usage rises: rpool on pve03 from 50% to 54% (+4.0 GiB)",)


@pytest.mark.parametrize("change", CHANGES, ids=lambda change: change.name)
def test_a_replica_that_would_use_the_pool_reserve_is_refused_unless_accepted(change: Procedure[Any]) -> None:
    refused, accepted = plan(change, 6), plan(change, 6, Accept("JOB-E-0003", "", "the pool grows tomorrow"))

    assert refused.refusals == ("JOB-E-0003:pve03",)
    assert "would fill ZFS pool rpool on pve03 to 98%" in refused.blocking_findings[0].message
    assert accepted.refusals == ()
    assert "from 94% to 98%" in accepted.impact[0]


@pytest.mark.parametrize(("free_gib", "fits"), [(9.1, False), (9.3, True)])
def test_replication_and_migration_apply_the_same_free_space_limit(free_gib: float, *, fits: bool) -> None:
    facts = cluster(free_gib).replication(ZFS)
    view = replication_view(facts)
    needs = needs_from_config(100, "qemu", view.configs[100], view.storages.value)

    migration = target_node(facts, "pve03").capacity_problem(needs, start=False, source=pools_by_node(facts)["pve01"])
    replication = list(capacity_findings(facts, [JobPlace("100-0", "pve01", "pve03")]))

    assert (not migration, not replication) == (fits, fits)


def test_the_plan_omits_percentages_that_do_not_change() -> None:
    assert plan(CHANGES[0], 100_000).impact == ("ZFS pool usage rises: rpool on pve03 by 4.0 GiB",)
