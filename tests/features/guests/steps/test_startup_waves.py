"""Every procedure that starts guests honours ``up=`` within one startup order, as ``startall`` does."""

from __future__ import annotations

from pvefleet.features.cluster_power.cluster_steps import start_step
from pvefleet.features.cluster_power.startup_order import ClusterGuest, shutdown_groups, start_groups
from pvefleet.features.guests.startup import Startup
from tests.support.drain_stage import make_empty_world
from tests.support.in_memory.state.backups import vm_config
from tests.support.restore_plans import plan

GUESTS = (
    ClusterGuest(100, "qemu", "pve01", startup=Startup(1, 30)),
    ClusterGuest(101, "qemu", "pve01", startup=Startup(1)),
    ClusterGuest(102, "qemu", "pve02", startup=Startup(1)),
    ClusterGuest(103, "qemu", "pve01"),
)


def test_cluster_start_delays_only_the_later_guests_of_the_same_node() -> None:
    groups = start_groups(GUESTS)

    assert [[guest.vmid for guest in group.guests] for group in groups] == [[100, 102], [101], [103]]
    steps = [start_step(group, key="") for group in groups]
    assert [(step.id, step.stable_for) for step in steps] == [("up/1", 30), ("up/1.2", 0), ("up/without", 0)]


def test_shutdown_groups_ignore_the_startup_delays_of_guests() -> None:
    assert [[guest.vmid for guest in group.guests] for group in shutdown_groups(GUESTS)] == [[103], [100, 101, 102]]


def test_a_restore_waits_for_the_delay_of_a_guest_without_an_order() -> None:
    world = make_empty_world()
    world.backup(100, vm_config(100, "onboot: 1\nstartup: up=30\n"))
    world.backup(101, vm_config(101, "onboot: 1\n"))

    lanes = plan(world, "100,101", to="pve01").lanes

    assert {step.id: lane.wave for lane in lanes for step in lane.steps if "start/" in step.id} == {
        "start/100": 0,
        "start/101": 1,
    }
