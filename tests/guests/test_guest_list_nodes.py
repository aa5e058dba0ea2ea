"""guest.list: nodes and sources that are not there cost no guest, and nothing is made up for them."""

from __future__ import annotations

import pytest

from pvefleet.cluster.status_report import GuestState
from pvefleet.core.errors import ExitCode, UnreachableReason
from tests.support.guest_listing import codes, listed, row
from tests.support.guest_world import GuestWorld


def test_a_dead_nodes_guests_are_there_with_their_configuration_and_without_a_state() -> None:
    world = GuestWorld(3)
    world.vm(100, "pve02", "memory: 2048\n", status="running")
    world.kill("pve02")

    report = listed(world)

    found = row(report, 100)
    assert (found.state, found.detail, found.node) == (GuestState.UNKNOWN, "", "pve02")
    assert (found.name, found.memory_mib, found.config_from) == ("vm100", 2048, "pve01")
    assert codes(report) == [("NOD-E-0001", "pve02")]
    assert report.exit_code is ExitCode.CRITICAL
    assert world.asked_again == []


@pytest.mark.parametrize("alive", ["pve01", "pve02", "pve03", "pve04", "pve05"])
def test_one_node_that_is_left_has_every_guest_whichever_it_is(alive: str) -> None:
    world = GuestWorld(5)
    for number, node in enumerate(world.nodes):
        world.vm(100 + number, node)
    for node in world.nodes:
        if node != alive:
            world.kill(node)

    report = listed(world)

    assert [guest.vmid for guest in report.guests] == [100, 101, 102, 103, 104]
    assert {guest.config_from for guest in report.guests} == {alive}
    assert [guest.vmid for guest in report.guests if guest.state is not GuestState.UNKNOWN] == [
        100 + list(world.nodes).index(alive)
    ]


def test_nodes_that_live_but_cannot_be_asked_cost_one_more_look_and_no_guest() -> None:
    """Both speakers cannot be reached from here: the third thinks them well, and read its own guests only."""
    world = GuestWorld(4)
    for number, node in enumerate(world.nodes):
        world.vm(100 + number, node)
    world["pve01"].unreachable = world["pve02"].unreachable = UnreachableReason.TIMEOUT

    report = listed(world)

    assert len(world.asked_again) == 1
    assert {guest.vmid: guest.config_from for guest in report.guests} == {
        100: world.asked_again[0],
        101: world.asked_again[0],
        102: "pve03",
        103: "pve04",
    }
    assert {code for code, _ in codes(report)} == {"NOD-W-0002"}


def test_configurations_that_really_nobody_could_read_are_said_to_be_unread() -> None:
    world = GuestWorld(3)
    world.vm(100, "pve01", "memory: 64\n")
    world.vm(101, "pve01")
    world.vm(102, "pve03")
    world["pve01"].unreachable = world["pve02"].unreachable = UnreachableReason.TIMEOUT
    world["pve03"].overrides["guest-configs-all"] = (124, "", "")

    report = listed(world)

    found = row(report, 100)
    assert (found.name, found.memory_mib, found.tags, found.lock, found.snapshots, found.template) == (None,) * 6
    assert (found.node, found.type, found.config_from) == ("pve01", "qemu", "")
    assert ("GST-W-0007", "pve01") in codes(report)
    evidence = next(one.evidence for one in report.findings if one.code == "GST-W-0007")
    assert evidence == ("100, 101",)


def test_without_any_second_look_in_a_cluster_that_is_well() -> None:
    world = GuestWorld(16)
    for number, node in enumerate(world.nodes):
        world.vm(100 + number, node)

    report = listed(world)

    assert len(report.guests) == 16
    assert world.asked_again == []


def test_one_nodes_own_view_has_every_guest_and_its_own_states_alone() -> None:
    world = GuestWorld(3)
    world.vm(100, "pve01", status="running")
    world.vm(101, "pve03", "lock: backup\n", status="running")

    report = listed(world, here="pve03")

    assert (report.here, report.nodes_read, report.nodes_total) == ("pve03", 1, 3)
    assert [(guest.vmid, guest.state) for guest in report.guests] == [
        (100, GuestState.UNKNOWN),
        (101, GuestState.RUNNING),
    ]
    assert row(report, 100).config_from == "pve03"


def test_no_node_at_all_ends_with_11_and_is_not_taken_for_a_wrong_selector() -> None:
    world = GuestWorld(3)
    world.vm(100, "pve01")
    for name in world.nodes:
        world.kill(name)

    report = listed(world, "100")

    assert report.exit_code is ExitCode.NO_NODE_READ
    assert (report.guests, report.guests_total) == ((), 0)


@pytest.mark.parametrize("pmxcfs", ["hung", "stopped"])
def test_a_node_without_its_cluster_file_system_is_one_finding_and_its_guests_come_from_others(pmxcfs: str) -> None:
    world = GuestWorld(3)
    world.vm(100, "pve01")
    world["pve01"].pmxcfs = pmxcfs

    report = listed(world)

    assert [code[:3] for code, _ in codes(report)] == ["PMX"]
    assert row(report, 100).config_from == "pve02"
    assert row(report, 100).state is GuestState.STOPPED, "no process of it runs on its node"


def test_pools_that_could_not_be_read_are_unknown_and_not_empty() -> None:
    world = GuestWorld(3)
    world.vm(100, "pve01")
    for node in world.nodes.values():
        node.overrides["guest-pools"] = (2, "", "grep: user.cfg: Input/output error")
        node.overrides["guest-ha"] = (0, "what\n", "")

    report = listed(world)

    assert (row(report, 100).pool, row(report, 100).ha_managed) == (None, None)
    assert {code for code, _ in codes(report)} == {"OUT-W-0002", "OUT-E-0001"}
    assert report.exit_code is ExitCode.NOT_UNDERSTOOD


def test_an_archive_that_is_no_archive_is_not_understood_and_the_other_speaker_has_the_guests() -> None:
    world = GuestWorld(3)
    world.vm(100, "pve01")
    world["pve01"].overrides["guest-configs"] = (0, "everything\nrubbish", "")

    report = listed(world)

    assert row(report, 100).config_from == "pve02"
    assert codes(report) == [("OUT-E-0001", "pve01")]
