"""The answers of the Cluster that rest on the choice between the nodes' copies, or on a source that was not read."""

from __future__ import annotations

from dataclasses import FrozenInstanceError, replace

import pytest

from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.observation import Unread
from pvefleet.model.maybe import Maybe
from tests.support.in_memory.world import World, make_storage_world

TIMED_OUT = (124, "", "")


@pytest.fixture
def world() -> World:
    world = make_storage_world()
    world.vm(100, "pve02", "memory: 128\n")
    return world


def test_a_cluster_cannot_be_changed(world: World) -> None:
    with pytest.raises(FrozenInstanceError):
        world.facts().nodes = ()


def test_a_derived_cluster_does_not_keep_the_answers_of_the_original(world: World) -> None:
    cluster = world.facts()
    assert len(cluster.quorate_nodes) == 3

    assert [node.name for node in replace(cluster, nodes=cluster.nodes[:2]).quorate_nodes] == ["pve01", "pve02"]


def test_whether_a_guest_runs_is_unknown_on_a_node_that_was_not_read(world: World) -> None:
    world["pve02"].overrides["guest-processes"] = TIMED_OUT
    cluster = world.facts(GUESTS)

    answers = [cluster.is_running(100, on=node) for node in ("pve01", "pve02", "unlisted")]

    assert answers == [Maybe.NO, Maybe.UNKNOWN, Maybe.UNKNOWN]


def test_an_unknown_answer_about_a_guest_cannot_be_used_as_no(world: World) -> None:
    world.kill("pve02")
    guest = world.facts(GUESTS, GUEST_CONFIGS).guests_by_vmid[100]

    assert guest.has_running_task.is_unknown
    with pytest.raises(TypeError):
        bool(guest.has_running_task)


def test_a_node_without_a_guest_list_does_not_count_as_empty(world: World) -> None:
    world["pve02"].overrides["vmlist"] = TIMED_OUT
    cluster = world.facts()

    assert cluster.node("pve01").own_vmids.value == frozenset()
    with pytest.raises(Unread):
        _ = cluster.node("pve02").own_vmids.value


def test_the_storages_of_a_node_outside_the_membership_serve_a_report_but_no_change(world: World) -> None:
    world["pve03"].corosync = "stopped"
    for name in ("pve01", "pve02"):
        world[name].overrides["replication-storages"] = TIMED_OUT
    cluster = world.facts(REPLICATION)

    assert (cluster.storages.is_read, cluster.storages_for_change.is_read) == (True, False)


def test_a_failed_source_was_polled_unlike_one_that_was_not_requested(world: World) -> None:
    world["pve02"].overrides["guest-processes"] = TIMED_OUT
    world.kill("pve03")
    cluster = world.facts(GUESTS)

    assert [node.guest_processes.was_polled for node in cluster.nodes] == [True, True, False]
    assert cluster.was_polled(lambda node: node.guest_processes)
    assert not cluster.was_polled(lambda node: node.ha_files)
    assert list(cluster.answers(lambda node: node.guest_processes)) == ["pve01"]


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("onboot: 1", Maybe.YES),
        ("onboot: yes", Maybe.YES),
        ("onboot: 0", Maybe.NO),
        ("onboot: 1\ntemplate: 1", Maybe.NO),
    ],
)
def test_a_guest_starts_at_boot_as_proxmox_reads_its_options(world: World, options: str, expected: Maybe) -> None:
    world.vm(101, "pve01", f"{options}\n")

    assert world.facts(GUESTS, GUEST_CONFIGS).guests_by_vmid[101].starts_at_boot is expected
    assert world.facts(GUESTS).guests_by_vmid[101].starts_at_boot is Maybe.UNKNOWN
