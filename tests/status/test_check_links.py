"""Where corosync's links lie: an interface that several share is a single link, and guests beside it are named."""

from __future__ import annotations

from pvefleet.cluster.membership import membership
from pvefleet.core.finding import Finding
from pvefleet.facts.guest_configs import GUEST_CONFIGS
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.preflight import PREFLIGHT
from pvefleet.facts.section import Section
from pvefleet.status.check import check_report
from pvefleet.status.link_checks import shared_bridge_findings
from tests.support.fixes import objection
from tests.support.guest_world import GuestWorld
from tests.support.interfaces import lay_links

CARD = "net0: virtio=BC:24:11:00:00:01,bridge=vmbr0\n"


def found(world: GuestWorld, *more: Section) -> list[Finding]:
    facts = world.facts(GUESTS, GUEST_CONFIGS, *more)
    return [one for one in check_report(facts).findings if one.code.startswith("ARC")]


def test_links_on_interfaces_of_their_own_are_well() -> None:
    assert found(GuestWorld(3), PREFLIGHT) == []


def test_two_links_on_one_interface_are_one() -> None:
    world = GuestWorld(3)
    world.vm(100, "pve01", CARD, status="running")
    lay_links(world, "vmbr0", "vmbr0")

    (one,) = found(world, PREFLIGHT)

    assert one.message == "all corosync links use the same network interface on pve01, pve02, pve03"
    assert one.evidence == (
        "pve01: on interface vmbr0, shared with 1 guest",
        "pve02: on interface vmbr0",
        "pve03: on interface vmbr0",
    )
    assert one.fix.endswith("fab cluster.add-link --link 2")


def test_a_single_link_is_one_finding_that_says_who_uses_it_too() -> None:
    world = GuestWorld(3, links=1)
    world.vm(100, "pve01", CARD + "net1: virtio=BC:24:11:00:00:02,bridge=vmbr0\n")
    lay_links(world, "vmbr0")

    (one,) = found(world, PREFLIGHT)

    assert one.message == "corosync has only one link"
    assert one.evidence[1] == "pve01: on interface vmbr0, shared with 1 guest"


def test_of_addresses_that_nobody_saw_nothing_is_said() -> None:
    world = GuestWorld(3)
    lay_links(world, "vmbr0", "vmbr0")
    assert found(world) == []

    for node in world.nodes.values():
        node.overrides["interfaces"] = (127, "", "ip: not found")
    assert found(world, PREFLIGHT) == []


def test_links_that_all_go_over_bridges_of_guests_are_named() -> None:
    world = GuestWorld(3)
    world.vm(100, "pve01", CARD + "net1: virtio=BC:24:11:00:00:02,bridge=vmbr1\n")
    world.vm(101, "pve02", CARD)
    lay_links(world, "vmbr0", "vmbr1")
    facts = world.facts(GUESTS, GUEST_CONFIGS, PREFLIGHT)

    (one,) = shared_bridge_findings(facts, membership(facts))

    assert one.message == "all corosync links use bridges that also carry guest traffic on pve01"
    assert one.evidence == ("pve01: vmbr0, shared with 1 guest", "pve01: vmbr1, shared with 1 guest")
    assert objection(one) == ""
