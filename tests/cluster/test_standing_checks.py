"""Who of hosts.toml is in the cluster: one that is still to join is in nobody's way, one that was removed is."""

from __future__ import annotations

from pvefleet.cluster.node_standing import without_unjoined_nodes
from tests.support.world import World


def names(world: World) -> list[str]:
    return [node.name for node in without_unjoined_nodes(world.facts()).nodes]


def test_a_node_that_is_still_to_join_is_left_out_read_or_not() -> None:
    world = World(3)
    world.newcomer("pve04")
    world.newcomer("pve05")
    world.kill("pve05")

    assert names(world) == ["pve01", "pve02", "pve03"]


def test_one_that_is_just_joining_is_no_bystander() -> None:
    world = World(2)
    world.newcomer("pve03")
    world.newcomer("pve04")

    assert [node.name for node in without_unjoined_nodes(world.facts(), keep=["pve04"]).nodes] == [
        "pve01",
        "pve02",
        "pve04",
    ]


def test_a_member_that_is_away_stays_and_so_does_one_that_takes_itself_for_a_member() -> None:
    world = World(3)
    world.kill("pve02")
    removed = world.newcomer("pve04")
    removed.overrides["conf-local"] = (0, world._conf(3).replace("name: pve03", "name: pve04"), "")

    assert names(world) == ["pve01", "pve02", "pve03", "pve04"]


def test_where_nobody_has_a_configuration_nobody_is_left_out() -> None:
    world = World(2)
    for node in world.nodes.values():
        node.corosync = "absent"

    assert names(world) == ["pve01", "pve02"]
