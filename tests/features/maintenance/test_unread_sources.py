"""A fact source that times out is not a migration obstacle: it causes no guest to be shut down or blocked."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.core.errors import Refused
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.planning import plan_reads
from pvefleet.engine.reports.runs import RunState
from pvefleet.facts.cluster import script_for_sections
from pvefleet.features.maintenance.drain_node import Drain
from pvefleet.features.maintenance.guest_verdicts import guest_verdicts
from pvefleet.features.maintenance.options import DrainOptions
from tests.support.drain_stage import SHARED_DISK_CONF, make_drain_stage, make_drain_world
from tests.support.in_memory.world import World
from tests.support.plans import facts_for

TIMED_OUT = (124, "", "")
DRAIN = Drain("pve02", stop_rest=True)
SOURCE_NAMES = sorted(
    {source.name for section in script_for_sections(*plan_reads(DRAIN)).sections for source in section.sources}
)


def time_out_source(world: World, source: str, *nodes: str) -> World:
    for node in nodes:
        world[node].overrides[source] = TIMED_OUT
    return world


@pytest.mark.slow
@pytest.mark.parametrize("source", SOURCE_NAMES)
def test_drain_shuts_no_guest_down_because_a_source_timed_out(source: str) -> None:
    for nodes in (("pve02",), ("pve03",), ("pve01", "pve03"), ("pve01", "pve02", "pve03")):
        world = make_drain_world()
        world.guest(104, {"pve03": 60})
        facts = facts_for(DRAIN, time_out_source(world, source, *nodes))
        try:
            verdicts = guest_verdicts(facts, "pve02", DRAIN.drain_options)
        except Refused:
            continue

        assert (verdicts.stops, verdicts.blocked) == ([], []), nodes
        moving = {guest.vmid for guest in (*verdicts.migrations, *verdicts.by_ha)}
        assert moving == {100, 102, 103, 104} or planning.plan(DRAIN, facts, ()).report.refusals, nodes


def test_drain_is_refused_for_a_slow_pvesm_and_still_plans_the_migrations() -> None:
    world = time_out_source(make_drain_world(), "room-storages", "pve01", "pve03")

    report = planning.plan(DRAIN, facts_for(DRAIN, world), ()).report

    assert report.refusals == ("FOV-W-0026:pve01", "FOV-W-0026:pve03")
    assert "could not read pvesm status on pve01" in report.findings[0].message
    assert {guest.guest for guest in report.guests if guest.target} == {100, 102, 103}


@pytest.mark.slow
def test_drain_migrates_the_guests_once_the_unread_source_is_accepted(tmp_path: Path) -> None:
    stage = make_drain_stage(tmp_path / "stage")
    time_out_source(stage.world, "room-storages", "pve01", "pve03")
    context = stage.process("drain").run_context()
    planned = planning.plan(
        DRAIN,
        facts_for(DRAIN, context, [Accept("FOV-W-0026", "", "NFS is slow")]),
        [Accept("FOV-W-0026", "", "NFS is slow")],
    )

    report = runs.start(planned, context, "20261121-032104-0001")

    assert report.state is RunState.DONE
    assert (stage.world["pve02"].vms, stage.world["pve02"].containers) == ({101: "stopped"}, {})


def test_drain_prefers_a_target_node_whose_storages_could_be_verified() -> None:
    world = time_out_source(make_drain_world(), "room-storages", "pve01")

    verdicts = guest_verdicts(facts_for(DRAIN, world), "pve02", DrainOptions())

    assert {(migration.target, migration.unverified) for migration in verdicts.migrations} == {("pve03", False)}


def test_drain_cannot_accept_unread_pools_when_a_replication_job_would_run() -> None:
    world = make_drain_world()
    world.guest(104, {"pve01": 60, "pve03": 60})

    report = planning.plan(DRAIN, facts_for(DRAIN, time_out_source(world, "zfs-datasets", "pve01", "pve03")), ()).report

    assert report.refusals == ("FOV-E-0027:pve02",)


def test_drain_honours_a_known_migration_obstacle_although_another_source_timed_out() -> None:
    world = time_out_source(make_drain_world(), "room-storages", "pve01", "pve03")
    world.vm(104, "pve02", SHARED_DISK_CONF.format(104) + "hostpci0: 0000:01:00.0\n", status="running")

    verdicts = guest_verdicts(facts_for(DRAIN, world), "pve02", DRAIN.drain_options)

    assert [(guest.vmid, why) for guest, why in verdicts.stops] == [(104, "hostpci0 is a passed-through host device")]
