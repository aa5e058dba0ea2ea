"""Who has left for good in the middle of a run is not waited for; who is only away is asked anew each time."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pvefleet.core.errors import Unreachable, UnreachableReason
from pvefleet.core.inventory import Endpoint, NodeEntry, Policy
from pvefleet.fleet.environment import current_environment
from pvefleet.fleet.fleet import Fleet
from pvefleet.fleet.local import LocalNode
from pvefleet.fleet.skipped_node import skip_direct_logins, skip_removed_nodes
from tests.support.world import World


def fleet(world: World) -> Fleet:
    nodes = tuple(LocalNode(name) for name in world.nodes)
    return Fleet(current_environment(), world.name, (), (), nodes, Policy())


def test_a_node_that_was_removed_says_at_once_why_it_is_not_read() -> None:
    world = World(3)
    world.kill("pve02")
    world.kill("pve03")
    world.alone.add("pve03")

    asked = skip_removed_nodes(fleet(world), ("pve02", "pve03"), world.facts())

    assert [type(node).__name__ for node in asked.nodes] == ["LocalNode", "LocalNode", "SkippedNode"]
    with pytest.raises(Unreachable, match="pve03: no answer"):
        asked.nodes[2].run(("true",), timeout=1.0)


def test_one_that_is_still_listed_or_still_answers_is_asked() -> None:
    world = World(3)
    world.kill("pve03")
    world.newcomer("pve04")
    before = fleet(world)

    assert skip_removed_nodes(before, ("pve03", "pve04"), world.facts()) is before


def test_a_login_on_a_node_that_is_taken_for_dead_is_left_out_unless_it_is_the_only_look() -> None:
    world = World(3)
    entries = tuple(
        NodeEntry(name, name, world.name, Endpoint("192.0.2.1", 22), gateway="jump" if name == "pve03" else "")
        for name in world.nodes
    )
    before = replace(fleet(world), entries=entries)

    asked = skip_direct_logins(before, ("pve02", "pve03"))

    assert [type(node).__name__ for node in asked.nodes] == ["LocalNode", "SkippedNode", "LocalNode"]
    with pytest.raises(Unreachable) as raised:
        asked.nodes[1].run(("true",), timeout=1.0)
    assert raised.value.reason is UnreachableReason.NOT_TRIED, "neither silence nor a sign of life"
    assert skip_direct_logins(before, ()) is before
    assert skip_direct_logins(before, ("pve03",)) is before
