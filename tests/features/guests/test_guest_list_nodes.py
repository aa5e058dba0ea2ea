"""Tests for guest.list with unavailable nodes or fact sources: no guest is omitted, and unread values are unknown."""

from __future__ import annotations

import pytest

from pvefleet.core.errors import ExitCode, UnreachableReason
from pvefleet.model.guests.guest import GuestState
from tests.support.guest_listing import codes_and_subjects, guest_row, list_guests
from tests.support.in_memory.world import World


def test_guests_of_a_dead_node_are_listed_with_their_configuration_and_an_unknown_state() -> None:
    world = World(3)
    world.vm(100, "pve02", "memory: 2048\n", status="running")
    world.kill("pve02")

    report = list_guests(world)

    guest = guest_row(report, 100)
    assert (guest.state, guest.detail, guest.node) == (GuestState.UNKNOWN, "", "pve02")
    assert (guest.name, guest.memory_mib, guest.config_from) == ("vm100", 2048, "pve01")
    assert codes_and_subjects(report) == [("NOD-E-0001", "pve02")]
    assert report.exit_code is ExitCode.CRITICAL
    assert world.polled_again == []


@pytest.mark.parametrize("alive", ["pve01", "pve02", "pve03", "pve04", "pve05"])
def test_guest_list_reads_every_guest_from_any_single_surviving_node(alive: str) -> None:
    world = World(5)
    for number, node in enumerate(world.nodes):
        world.vm(100 + number, node)
    for node in world.nodes:
        if node != alive:
            world.kill(node)

    report = list_guests(world)

    assert [guest.vmid for guest in report.guests] == [100, 101, 102, 103, 104]
    assert {guest.config_from for guest in report.guests} == {alive}
    assert [guest.vmid for guest in report.guests if guest.state is not GuestState.UNKNOWN] == [
        100 + list(world.nodes).index(alive)
    ]


def test_guest_list_polls_once_more_to_read_the_guests_of_live_but_unreachable_nodes() -> None:
    """Both nodes that read all configurations are unreachable over SSH.

    The other nodes see them as online, and therefore read only their own guests in the first poll.
    """
    world = World(4)
    for number, node in enumerate(world.nodes):
        world.vm(100 + number, node)
    world["pve01"].unreachable = world["pve02"].unreachable = UnreachableReason.TIMEOUT

    report = list_guests(world)

    assert len(world.polled_again) == 1
    assert {guest.vmid: guest.config_from for guest in report.guests} == {
        100: world.polled_again[0],
        101: world.polled_again[0],
        102: "pve03",
        103: "pve04",
    }
    assert {code for code, _ in codes_and_subjects(report)} == {"NOD-W-0002"}


def test_guest_list_reports_configurations_that_no_node_could_read() -> None:
    world = World(3)
    world.vm(100, "pve01", "memory: 64\n")
    world.vm(101, "pve01")
    world.vm(102, "pve03")
    world["pve01"].unreachable = world["pve02"].unreachable = UnreachableReason.TIMEOUT
    world["pve03"].overrides["guest-configs-all"] = (124, "", "")

    report = list_guests(world)

    guest = guest_row(report, 100)
    assert (guest.name, guest.memory_mib, guest.tags, guest.lock, guest.snapshots, guest.template) == (None,) * 6
    assert (guest.node, guest.type, guest.config_from) == ("pve01", "qemu", "")
    assert ("GST-W-0007", "pve01") in codes_and_subjects(report)
    evidence = next(finding.evidence for finding in report.findings if finding.code == "GST-W-0007")
    assert evidence == ("100, 101",)


def test_guest_list_needs_no_second_poll_in_a_healthy_cluster() -> None:
    world = World(16)
    for number, node in enumerate(world.nodes):
        world.vm(100 + number, node)

    report = list_guests(world)

    assert len(report.guests) == 16
    assert world.polled_again == []


def test_a_single_node_view_lists_every_guest_but_knows_only_local_states() -> None:
    world = World(3)
    world.vm(100, "pve01", status="running")
    world.vm(101, "pve03", "lock: backup\n", status="running")

    report = list_guests(world, here="pve03")

    assert (report.here, report.nodes_read, report.nodes_total) == ("pve03", 1, 3)
    assert [(guest.vmid, guest.state) for guest in report.guests] == [
        (100, GuestState.UNKNOWN),
        (101, GuestState.RUNNING),
    ]
    assert guest_row(report, 100).config_from == "pve03"


def test_guest_list_exits_with_11_and_no_selector_error_when_no_node_is_reachable() -> None:
    world = World(3)
    world.vm(100, "pve01")
    for name in world.nodes:
        world.kill(name)

    report = list_guests(world, "100")

    assert report.exit_code is ExitCode.NO_NODE_READ
    assert (report.guests, report.guests_total) == ((), 0)


@pytest.mark.parametrize("pmxcfs", ["hung", "stopped"])
def test_a_node_without_pmxcfs_gives_one_finding_and_its_guests_are_read_from_another_node(pmxcfs: str) -> None:
    world = World(3)
    world.vm(100, "pve01")
    world["pve01"].pmxcfs = pmxcfs

    report = list_guests(world)

    assert [code[:3] for code, _ in codes_and_subjects(report)] == ["PMX"]
    assert guest_row(report, 100).config_from == "pve02"
    assert guest_row(report, 100).state is GuestState.STOPPED, "the guest has no process on its node"


def test_pool_and_ha_membership_are_unknown_when_their_files_cannot_be_read() -> None:
    world = World(3)
    world.vm(100, "pve01")
    for node in world.nodes.values():
        node.overrides["guest-pools"] = (2, "", "grep: user.cfg: Input/output error")
        node.overrides["guest-ha"] = (0, "what\n", "")

    report = list_guests(world)

    assert (guest_row(report, 100).pool, guest_row(report, 100).ha_managed) == (None, None)
    assert {code for code, _ in codes_and_subjects(report)} == {"OUT-W-0002", "OUT-E-0001"}
    assert report.exit_code is ExitCode.NOT_UNDERSTOOD


def test_a_corrupt_configuration_archive_is_reported_and_guests_are_read_from_another_node() -> None:
    world = World(3)
    world.vm(100, "pve01")
    world["pve01"].overrides["guest-configs"] = (0, "everything\nrubbish", "")

    report = list_guests(world)

    assert guest_row(report, 100).config_from == "pve02"
    assert codes_and_subjects(report) == [("OUT-E-0001", "pve01")]
