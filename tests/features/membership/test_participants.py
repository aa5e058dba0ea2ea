"""Test which nodes take part in the network probe, and with which addresses and ports."""

from __future__ import annotations

from pvefleet.facts.quorum.preflight import PREFLIGHT
from pvefleet.features.membership.connectivity import select_participants
from pvefleet.features.membership.preflight_records import Candidate, LinkEnd, Participant
from tests.support.in_memory.world import World


def participants_of(world: World, *candidates: Candidate) -> tuple[Participant, ...]:
    return select_participants(world.facts(PREFLIGHT), candidates)


def edit_corosync_conf(world: World, old: str, new: str) -> None:
    for node in world.nodes.values():
        for source in ("conf-local", "conf-cluster"):
            text = str(world.answer(node.name, source)[1])
            assert old in text
            node.overrides[source] = (0, text.replace(old, new), "")


def test_network_probe_takes_member_links_from_corosync_conf_and_others_from_the_candidate() -> None:
    world = World(1)
    world.add_standalone_node("pve09")
    assert participants_of(world, Candidate("pve09", ((0, "10.77.0.2"),))) == (
        Participant(
            "pve01",
            "pve01",
            "10.77.0.1",
            (LinkEnd(0, "10.77.0.1", 1500, 5405), LinkEnd(1, "10.78.0.1", 1500, 5406)),
            True,
        ),
        Participant("pve09", "pve09", "10.77.0.2", (LinkEnd(0, "10.77.0.2", 1500, 5405),), False),
    )


def test_network_probe_treats_a_node_with_stopped_corosync_as_a_non_member() -> None:
    """The node's corosync has no links, so its link status does not show whether the network works."""
    world = World(3)
    world["pve03"].corosync = "stopped"
    assert [(node.name, node.member) for node in participants_of(world)] == [
        ("pve01", True),
        ("pve02", True),
        ("pve03", False),
    ]


def test_network_probe_uses_the_port_that_corosync_conf_sets_for_a_link() -> None:
    world = World(1)
    edit_corosync_conf(world, "    linknumber: 1\n", "    linknumber: 1\n    mcastport: 5500\n")
    assert [end.port for end in participants_of(world)[0].ends] == [5405, 5500]


def test_network_probe_resolves_a_host_name_in_ring_addr_on_its_own_node() -> None:
    world = World(2)
    edit_corosync_conf(world, "ring0_addr: 10.77.0.2", "ring0_addr: pve02")
    assert [node.ends[0].address for node in participants_of(world)] == ["10.77.0.1", "10.77.0.2"]


def test_network_probe_omits_unconfigured_addresses_and_unreachable_nodes() -> None:
    world = World(2)
    world.add_standalone_node("pve09")
    world.kill("pve02")
    participants = participants_of(world, Candidate("pve09", ((0, "10.77.0.3"), (1, "192.0.2.77"))))
    assert [(node.name, len(node.ends)) for node in participants] == [("pve01", 2), ("pve09", 1)]
