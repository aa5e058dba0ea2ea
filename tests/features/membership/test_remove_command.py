"""``cluster.remove`` accepts a node that hosts.toml does not list only if its directory is left in /etc/pve/nodes."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pvefleet.cli.fleet import Fleet
from pvefleet.cli.skipped_node import unlisted_node
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import Endpoint, NodeEntry
from pvefleet.engine.planning import plan_reads
from pvefleet.features.membership.membership_command import remove
from pvefleet.features.membership.remove_findings import removal_findings
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World


def fleet_targeting(world: World, name: str) -> Fleet:
    fleet, entry = fleet_of(world), NodeEntry(name, name, world.name, Endpoint("", 0))
    return replace(fleet, targets=(entry,), entries=(*fleet.entries, entry), nodes=(*fleet.nodes, unlisted_node(name)))


def test_remove_accepts_an_unlisted_node_whose_directory_is_left_in_etc_pve() -> None:
    world = World(3)
    world.removed_nodes.append("pve04")
    fleet = fleet_targeting(world, "pve04")

    procedure = remove(fleet, dead=False, off=())

    assert procedure.nodes == ("pve04",)
    facts = fleet.facts(*(section for section in plan_reads(procedure)))
    assert [finding.code for finding in removal_findings(facts, procedure.nodes, dead=False, provable=False)] == []


def test_remove_rejects_an_unknown_node_name_and_suggests_known_names() -> None:
    world = World(3)
    with pytest.raises(UsageError, match="and has no directory in /etc/pve/nodes") as refused:
        remove(fleet_targeting(world, "pve4"), dead=False, off=())
    assert refused.value.hint == "known names: pve01, pve02, pve03"
    with pytest.raises(UsageError, match="and has no directory in /etc/pve/nodes") as refused:
        remove(fleet_targeting(world, "pve3"), dead=False, off=())
    assert refused.value.hint == "did you mean pve03?"

    for node in world.nodes.values():
        node.pmxcfs = "hung"
    with pytest.raises(UsageError, match="/etc/pve/nodes could not be read"):
        remove(fleet_targeting(world, "pve04"), dead=False, off=())


def test_remove_rejects_a_cluster_member_that_is_missing_from_hosts_toml() -> None:
    world = World(3)
    world.listed.remove("pve03")
    with pytest.raises(UsageError, match="pve03 is in the cluster, but not in"):
        remove(fleet_targeting(world, "pve03"), dead=True, off=())
