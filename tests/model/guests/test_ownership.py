"""The reported owner comes from the most reliable member, and the confirmed owner needs agreement."""

import json

import pytest

from pvefleet.model.guests.ownership import (
    confirmed_owners,
    guest_list_of,
    reported_guests,
    unanimous_owners,
)
from pvefleet.model.membership import membership
from pvefleet.model.nodes.unreachable import unreachable_node_findings
from tests.support.in_memory.world import World

TIMED_OUT = (124, "", "")


def guest_list(owners):
    ids = {vmid: {"node": node, "type": "qemu", "version": 1} for vmid, node in owners.items()}
    return 0, json.dumps({"version": 1, "ids": ids}), ""


@pytest.fixture
def world():
    world = World(5)
    world.vm(100, "pve05", "memory: 128\n")
    world.vm(101, "pve02", "memory: 128\n")
    return world


def test_a_dead_nodes_guests_do_not_come_from_the_outdated_list_of_a_node_without_quorum(world):
    world["pve01"].corosync = "stopped"
    world["pve01"].overrides["vmlist"] = guest_list({101: "pve05"})
    world.kill("pve05")
    facts = world.facts()

    (finding,) = unreachable_node_findings(facts, membership(facts))

    assert "guests on pve05: 100 (qemu)" in finding.evidence
    assert guest_list_of(facts, "pve01").value == {101: ("pve05", "qemu")}


def test_the_list_of_a_host_outside_the_cluster_does_not_stand_in_for_unread_lists(world):
    world.override("vmlist", TIMED_OUT)
    world.add_standalone_node("pve06").overrides["vmlist"] = guest_list({})

    assert not reported_guests(world.facts()).is_read


def test_a_list_without_quorum_is_reported_but_confirms_nothing(world):
    for node in ("pve03", "pve04", "pve05"):
        world.kill(node)
    facts = world.facts()

    assert facts.reported_owner(100) == "pve05"
    assert not reported_guests(facts, needs_quorum=True).is_read
    assert not confirmed_owners(facts).is_read


def test_a_dispute_about_one_guest_leaves_the_owner_of_another_guest_confirmed(world):
    world["pve03"].overrides["vmlist"] = guest_list({100: "pve01", 101: "pve02"})
    facts = world.facts()

    assert not confirmed_owners(facts).is_read
    assert [facts.confirmed_owner(vmid).or_none for vmid in (100, 101, 102)] == [None, "pve02", ""]


def test_a_majority_confirms_the_owners_without_a_node_whose_pmxcfs_hangs(world):
    world["pve03"].overrides["pmxcfs"] = TIMED_OUT
    world["pve03"].overrides["vmlist"] = TIMED_OUT
    facts = world.facts()

    assert confirmed_owners(facts).value == {100: "pve05", 101: "pve02"}
    assert not unanimous_owners(facts).is_read
