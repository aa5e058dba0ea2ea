"""cluster.remove of a node that hosts.toml does not list: only where it has left something behind."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import Endpoint, NodeEntry
from pvefleet.fleet.fleet import Fleet
from pvefleet.fleet.skipped_node import unlisted_node
from pvefleet.membership.membership_command import remove
from pvefleet.membership.remove_findings import removal_findings
from tests.support.fleets import fleet_of
from tests.support.world import World


def asked(world: World, name: str) -> Fleet:
    fleet, entry = fleet_of(world), NodeEntry(name, name, world.name, Endpoint("", 0))
    return replace(fleet, targets=(entry,), entries=(*fleet.entries, entry), nodes=(*fleet.nodes, unlisted_node(name)))


def test_one_whose_directory_is_still_there_is_cleaned_up() -> None:
    world = World(3)
    world.left.append("pve04")
    fleet = asked(world, "pve04")

    procedure = remove(fleet, dead=False, off=())

    assert procedure.nodes == ("pve04",)
    facts = fleet.facts(*(one for one in procedure.reads))
    assert [one.code for one in removal_findings(facts, procedure.nodes, dead=False, provable=False)] == []


def test_any_other_name_is_no_node() -> None:
    world = World(3)
    with pytest.raises(UsageError, match="and has no directory in /etc/pve/nodes") as refused:
        remove(asked(world, "pve4"), dead=False, off=())
    assert refused.value.hint == "known names: pve01, pve02, pve03"
    with pytest.raises(UsageError, match="and has no directory in /etc/pve/nodes") as refused:
        remove(asked(world, "pve3"), dead=False, off=())
    assert refused.value.hint == "did you mean pve03?"

    for node in world.nodes.values():
        node.pmxcfs = "hung"
    with pytest.raises(UsageError, match="/etc/pve/nodes could not be read"):
        remove(asked(world, "pve04"), dead=False, off=())


def test_a_member_has_to_be_in_hosts_toml() -> None:
    world = World(3)
    world.listed.remove("pve03")
    with pytest.raises(UsageError, match="pve03 is in the cluster, but not in"):
        remove(asked(world, "pve03"), dead=True, off=())
