"""Tests for which nodes of hosts.toml the checks include: a removed node, but not a node that has yet to join."""

from __future__ import annotations

from pvefleet.model.nodes.standing import without_unjoined_nodes
from tests.support.in_memory.world import World


def checked_node_names(world: World) -> list[str]:
    return [node.name for node in without_unjoined_nodes(world.facts()).nodes]


def test_unjoined_node_is_excluded_from_the_facts_whether_or_not_it_responds() -> None:
    world = World(3)
    world.add_standalone_node("pve04")
    world.add_standalone_node("pve05")
    world.kill("pve05")

    assert checked_node_names(world) == ["pve01", "pve02", "pve03"]


def test_unjoined_node_stays_in_the_facts_if_the_caller_asks_to_keep_it() -> None:
    world = World(2)
    world.add_standalone_node("pve03")
    world.add_standalone_node("pve04")

    assert [node.name for node in without_unjoined_nodes(world.facts(), keep=["pve04"]).nodes] == [
        "pve01",
        "pve02",
        "pve04",
    ]


def test_offline_member_and_removed_node_that_still_has_a_corosync_conf_stay_in_the_facts() -> None:
    world = World(3)
    world.kill("pve02")
    removed = world.add_standalone_node("pve04")
    removed.overrides["conf-local"] = (0, world.generate_conf(3).replace("name: pve03", "name: pve04"), "")

    assert checked_node_names(world) == ["pve01", "pve02", "pve03", "pve04"]


def test_no_node_is_excluded_as_unjoined_if_no_node_has_a_corosync_conf() -> None:
    world = World(2)
    for node in world.nodes.values():
        node.corosync = "absent"

    assert checked_node_names(world) == ["pve01", "pve02"]
