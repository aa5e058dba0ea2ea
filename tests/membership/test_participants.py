"""Who takes part when the nodes look for one another, and by which addresses and ports."""

from __future__ import annotations

from pvefleet.cluster.preflight_report import Candidate, LinkEnd, Participant
from pvefleet.facts.preflight import PREFLIGHT
from pvefleet.membership.connectivity_participants import select_participants
from tests.support.world import World


def members_of(world: World, *candidates: Candidate) -> tuple[Participant, ...]:
    return select_participants(world.facts(PREFLIGHT), candidates)


def conf(world: World, old: str, new: str) -> None:
    for node in world.nodes.values():
        for source in ("conf-local", "conf-cluster"):
            text = str(world.answer(node.name, source)[1])
            assert old in text
            node.overrides[source] = (0, text.replace(old, new), "")


def test_members_have_their_links_by_corosync_conf_and_newcomers_by_what_is_meant() -> None:
    world = World(1)
    world.newcomer("pve09")
    assert members_of(world, Candidate("pve09", ((0, "10.77.0.2"),))) == (
        Participant(
            "pve01",
            "pve01",
            "10.77.0.1",
            (LinkEnd(0, "10.77.0.1", 1500, 5405), LinkEnd(1, "10.78.0.1", 1500, 5406)),
            True,
        ),
        Participant("pve09", "pve09", "10.77.0.2", (LinkEnd(0, "10.77.0.2", 1500, 5405),), False),
    )


def test_one_that_is_away_is_sent_datagrams_like_a_newcomer() -> None:
    """Its corosync has no links: that does not say whether the network would carry them."""
    world = World(3)
    world["pve03"].corosync = "stopped"
    assert [(one.name, one.member) for one in members_of(world)] == [("pve01", True), ("pve02", True), ("pve03", False)]


def test_a_port_that_corosync_conf_names_is_taken() -> None:
    world = World(1)
    conf(world, "    linknumber: 1\n", "    linknumber: 1\n    mcastport: 5500\n")
    assert [end.port for end in members_of(world)[0].ends] == [5405, 5500]


def test_a_name_in_the_place_of_an_address_is_looked_up_on_its_node() -> None:
    world = World(2)
    conf(world, "ring0_addr: 10.77.0.2", "ring0_addr: pve02")
    assert [one.ends[0].address for one in members_of(world)] == ["10.77.0.1", "10.77.0.2"]


def test_an_address_that_the_node_has_not_is_left_out_and_so_is_who_was_not_read() -> None:
    world = World(2)
    world.newcomer("pve09")
    world.kill("pve02")
    found = members_of(world, Candidate("pve09", ((0, "10.77.0.3"), (1, "192.0.2.77"))))
    assert [(one.name, len(one.ends)) for one in found] == [("pve01", 2), ("pve09", 1)]
