"""Test that the provider of a storage goes down last in ``cluster.shutdown``, and starts first in ``cluster.start``."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.engine.planning import plan_reads
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.cluster_power import start_readiness
from pvefleet.features.cluster_power.cluster_steps import wait_for_storages_step
from pvefleet.features.cluster_power.emergency.procedure import EmergencyShutdown, plan_emergency
from pvefleet.features.cluster_power.shutdown_cluster import ShutdownCluster
from pvefleet.features.cluster_power.start_cluster import StartCluster
from pvefleet.features.cluster_power.startup_order import ClusterGuest, group_name, start_groups, with_provider_levels
from tests.support.drain_stage import SHARED_DISK_CONF
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for
from tests.support.providers import add_server_vm, serve_nas_from_pve02
from tests.support.scenarios.drain import run
from tests.support.scenarios.drain_shutdown_cluster import SHUTDOWN, make_cluster_start
from tests.support.site_stage import make_site_world, switch_on

GUESTS = (ClusterGuest(100, "qemu", "pve02"), ClusterGuest(150, "qemu", "pve03"))


def guest_commands(stage: Stage) -> list[str]:
    return [" ".join(line.split()[:3]) for _, line in stage.commands_run if line.startswith(("qm ", "pct "))]


def with_inactive_nas(world: World) -> World:
    for node in world.nodes.values():
        node.overrides["room-storages"] = (
            0,
            "Name Type Status Total Used Available %\nnas nfs inactive 0 0 0 0%\n",
            "",
        )
    return world


@pytest.mark.slow
@pytest.mark.parametrize("is_ha_resource", [False, True])
def test_storage_guest_is_shut_down_last_and_started_first(tmp_path: Path, is_ha_resource: bool) -> None:
    world = add_server_vm(make_site_world())
    if is_ha_resource:
        world.add("vm:150", "pve03")
    stage = Stage(tmp_path, world)

    assert run(stage, SHUTDOWN).state is RunState.DONE
    assert guest_commands(stage)[-1] == "qm shutdown 150"
    switch_on(stage)
    stage.advance_time(5)
    stage.commands_run.clear()
    report = run(stage, make_cluster_start(stage), 2)

    assert report.state is RunState.DONE, [step for step in report.steps if step.phase != "done"]
    assert guest_commands(stage)[0] == "qm start 150"
    ids = [step.id for step in report.steps if step.id.startswith(("up/", "storages/"))]
    assert ids[:3] == ["up/provider1-without", "storages/1", "up/1"]


def test_provider_starts_before_the_provider_that_has_a_disk_on_its_storage() -> None:
    world = add_server_vm(make_site_world())
    world.storage_cfg += "\npbs: backup\n\tserver 192.0.2.50\n\tcontent backup\n"
    world.vm(140, "pve01", f"{SHARED_DISK_CONF.format(140)}ipconfig0: ip=192.0.2.50/24\n", status="running")

    guests = with_provider_levels(
        world.facts(*plan_reads(ShutdownCluster)), (*GUESTS, ClusterGuest(140, "qemu", "pve01"))
    )

    assert [[guest.vmid for guest in group.guests] for group in start_groups(guests)] == [[150], [140], [100]]


def test_guests_of_an_older_journal_keep_their_step_ids() -> None:
    assert [group_name(group) for group in start_groups(GUESTS)] == ["without"]


def test_node_that_serves_a_storage_is_powered_off_last() -> None:
    facts = serve_nas_from_pve02(make_site_world()).facts(*plan_reads(ShutdownCluster))

    assert SHUTDOWN.premise(facts).turns == (("pve01", "pve03"), ("pve02",))


def test_start_waits_for_a_provided_storage_only_after_its_provider_has_started() -> None:
    start = StartCluster(ran=GUESTS)
    external = with_inactive_nas(make_site_world()).facts(*start_readiness.READS)
    provided = with_inactive_nas(add_server_vm(make_site_world())).facts(*start_readiness.READS)

    assert not start_readiness.is_ready(external, start).met
    assert start_readiness.is_ready(provided, start).met
    (is_active,) = wait_for_storages_step(1, ["nas"]).done
    assert is_active(provided).why == "storage nas is not active on pve01"


@pytest.mark.slow
def test_emergency_shutdown_tells_the_nodes_which_guest_is_a_provider_and_is_not_refused() -> None:
    world = add_server_vm(make_site_world())
    procedure = EmergencyShutdown(tuple(world.listed), 300)

    planned = plan_emergency(procedure, facts_for(procedure, world))

    assert planned.report.refusals == ()
    assert procedure.order(planned.premise).providers == {"150": (1, ("nas",))}
    assert "shut down last, as providers of a storage or the QDevice: VM 150" in planned.report.impact
