"""Tests for skipping nodes during a run. A removed node is no longer polled, but an offline member still is."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pvefleet.cli.fleet import Fleet
from pvefleet.cli.skipped_node import skip_direct_logins, skip_removed_nodes
from pvefleet.core.errors import Unreachable, UnreachableReason
from pvefleet.core.inventory import Endpoint, NodeEntry, Policy
from pvefleet.transport.environment import current_environment
from pvefleet.transport.local import LocalNode
from tests.support.in_memory.world import World


def make_fleet(world: World) -> Fleet:
    nodes = tuple(LocalNode(name) for name in world.nodes)
    return Fleet(current_environment(), world.name, (), (), nodes, Policy())


def test_unresponsive_node_that_was_removed_is_skipped_and_keeps_its_last_error() -> None:
    world = World(3)
    world.kill("pve02")
    world.kill("pve03")
    world.standalone_nodes.add("pve03")

    filtered = skip_removed_nodes(make_fleet(world), ("pve02", "pve03"), world.facts())

    assert [type(node).__name__ for node in filtered.nodes] == ["LocalNode", "LocalNode", "SkippedNode"]
    with pytest.raises(Unreachable, match="pve03: no answer"):
        filtered.nodes[2].run(("true",), timeout=1.0)


def test_node_that_is_still_a_member_or_still_responds_is_not_skipped() -> None:
    world = World(3)
    world.kill("pve03")
    world.add_standalone_node("pve04")
    before = make_fleet(world)

    assert skip_removed_nodes(before, ("pve03", "pve04"), world.facts()) is before


def test_login_to_a_node_presumed_down_is_skipped_unless_it_is_behind_a_gateway() -> None:
    world = World(3)
    entries = tuple(
        NodeEntry(name, name, world.name, Endpoint("192.0.2.1", 22), gateway="jump" if name == "pve03" else "")
        for name in world.nodes
    )
    before = replace(make_fleet(world), entries=entries)

    filtered = skip_direct_logins(before, ("pve02", "pve03"))

    assert [type(node).__name__ for node in filtered.nodes] == ["LocalNode", "SkippedNode", "LocalNode"]
    with pytest.raises(Unreachable) as raised:
        filtered.nodes[1].run(("true",), timeout=1.0)
    assert raised.value.reason is UnreachableReason.NOT_TRIED, "a skipped login is no evidence either way"
    assert skip_direct_logins(before, ()) is before
    assert skip_direct_logins(before, ("pve03",)) is before
