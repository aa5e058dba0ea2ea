"""Tests for the findings about corosync links that share an interface with each other or with guests."""

from __future__ import annotations

from pvefleet.core.finding import Finding
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.quorum.preflight import PREFLIGHT
from pvefleet.facts.section import Section
from pvefleet.features.status.check import check_report
from pvefleet.features.status.design_checks import shared_bridge_findings
from tests.support.fixes import fix_problem
from tests.support.in_memory.world import World
from tests.support.interfaces import set_link_interfaces

GUEST_NIC = "net0: virtio=BC:24:11:00:00:01,bridge=vmbr0\n"


def architecture_findings(world: World, *more: Section) -> list[Finding]:
    facts = world.facts(GUESTS, GUEST_CONFIGS, *more)
    return [finding for finding in check_report(facts).findings if finding.code.startswith("ARC")]


def test_corosync_links_on_separate_interfaces_cause_no_finding() -> None:
    assert architecture_findings(World(3), PREFLIGHT) == []


def test_cluster_check_reports_two_corosync_links_on_the_same_interface() -> None:
    world = World(3)
    world.vm(100, "pve01", GUEST_NIC, status="running")
    set_link_interfaces(world, "vmbr0", "vmbr0")

    (finding,) = architecture_findings(world, PREFLIGHT)

    assert finding.message == "all corosync links use the same network interface on pve01, pve02, pve03"
    assert finding.evidence == (
        "pve01: on interface vmbr0, shared with 1 guest",
        "pve02: on interface vmbr0",
        "pve03: on interface vmbr0",
    )
    assert finding.fix.endswith("fab cluster.add-link --link 2")


def test_the_single_link_finding_counts_the_guests_that_share_the_interface() -> None:
    world = World(3, links=1)
    world.vm(100, "pve01", GUEST_NIC + "net1: virtio=BC:24:11:00:00:02,bridge=vmbr0\n")
    set_link_interfaces(world, "vmbr0")

    (finding,) = architecture_findings(world, PREFLIGHT)

    assert finding.message == "corosync has only one link"
    assert finding.evidence[1] == "pve01: on interface vmbr0, shared with 1 guest"


def test_shared_link_interfaces_are_not_reported_if_the_interfaces_were_not_read() -> None:
    world = World(3)
    set_link_interfaces(world, "vmbr0", "vmbr0")
    assert architecture_findings(world) == []

    for node in world.nodes.values():
        node.overrides["interfaces"] = (127, "", "ip: not found")
    assert architecture_findings(world, PREFLIGHT) == []


def test_a_node_whose_corosync_links_all_use_guest_bridges_is_reported() -> None:
    world = World(3)
    world.vm(100, "pve01", GUEST_NIC + "net1: virtio=BC:24:11:00:00:02,bridge=vmbr1\n")
    world.vm(101, "pve02", GUEST_NIC)
    set_link_interfaces(world, "vmbr0", "vmbr1")
    facts = world.facts(GUESTS, GUEST_CONFIGS, PREFLIGHT)

    (finding,) = shared_bridge_findings(facts)

    assert finding.message == "all corosync links use bridges that also carry guest traffic on pve01"
    assert finding.evidence == ("pve01: vmbr0, shared with 1 guest", "pve01: vmbr1, shared with 1 guest")
    assert fix_problem(finding) == ""
