"""Tests for guest.list when nodes disagree about a guest: it shows the authoritative view and reports the conflict."""

from __future__ import annotations

from pvefleet.core.errors import ExitCode
from pvefleet.model.guests.guest import GuestState
from tests.support.guest_listing import codes_and_subjects, guest_row, list_guests
from tests.support.in_memory.state.guests import Copy
from tests.support.in_memory.world import World


def isolate_pve03(world: World) -> Copy:
    """Isolate pve03 with its own copy of /etc/pve, and return that copy."""
    world["pve03"].partition = 1
    own = Copy(dict(world.shared.confs))
    world.own["pve03"] = own
    return own


def test_in_a_partition_the_quorate_side_decides_the_owner_and_the_conflict_is_critical() -> None:
    world = World(3)
    world.vm(100, "pve03", "memory: 1024\n", status="running")
    isolate_pve03(world)
    world.shared.confs[("pve01", "qemu", 100)] = world.shared.confs.pop(("pve03", "qemu", 100)) + "cores: 4\n"
    world["pve01"].vms[100] = "stopped"

    report = list_guests(world)

    guest = guest_row(report, 100)
    assert (guest.node, guest.state, guest.cores, guest.config_from) == ("pve01", GuestState.STOPPED, 4, "pve01")
    assert codes_and_subjects(report) == [("GST-E-0001", "100")]
    assert report.findings[0].evidence == (
        "pve01: qemu guest owned by pve01",
        "pve02: qemu guest owned by pve01",
        "pve03: qemu guest owned by pve03",
    )


def test_a_guest_that_runs_on_two_nodes_is_critical() -> None:
    world = World(3)
    world.vm(100, "pve03", status="running")
    isolate_pve03(world)
    world.shared.confs[("pve01", "qemu", 100)] = world.shared.confs.pop(("pve03", "qemu", 100))
    world["pve01"].vms[100] = "running"

    assert codes_and_subjects(list_guests(world)) == [("GST-E-0002", "100"), ("GST-E-0001", "100")]


def test_a_guest_running_on_a_node_that_does_not_own_its_configuration_is_critical() -> None:
    """The configuration was moved while pve02 was isolated. The new owner may or may not have started the guest."""
    world = World(3)
    world.vm(100, "pve03")
    world["pve02"].unconfigured_vms.add(100)

    assert [(finding.code, finding.message) for finding in list_guests(world).findings] == [
        ("GST-E-0012", "guest 100 is running on pve02, but its configuration is on pve03")
    ]

    world["pve03"].vms[100] = "running"
    assert codes_and_subjects(list_guests(world)) == [("GST-E-0002", "100")]


def test_guest_list_reports_a_running_guest_that_has_no_configuration_on_any_node() -> None:
    world = World(3)
    world["pve02"].unconfigured_vms.add(122)

    assert [finding.message for finding in list_guests(world).findings] == [
        "guest 122 is running on pve02, but its configuration does not exist on any node"
    ]


def test_the_only_instance_of_a_guest_without_a_configuration_is_inspected_before_it_is_stopped() -> None:
    world = World(3)
    world["pve02"].unconfigured_vms.add(122)

    (finding,) = list_guests(world).findings

    assert finding.commands == ("pgrep -af 'kvm -id 122 '", "systemctl stop 122.scope")


def test_a_migrating_guest_that_runs_on_source_and_target_produces_no_finding() -> None:
    world = World(3)
    world.vm(100, "pve03", status="running")
    world["pve02"].unconfigured_vms.add(100)
    world.task("pve03", "qmigrate", 100)

    assert codes_and_subjects(list_guests(world)) == []


def test_guest_list_reports_a_guest_as_running_while_pmxcfs_hangs_on_its_node() -> None:
    world = World(3)
    world.vm(100, "pve03", status="running")
    world["pve03"].pmxcfs = "hung"

    assert guest_row(list_guests(world), 100).state is GuestState.RUNNING


def test_guest_list_shows_the_quorate_configuration_when_the_isolated_owner_has_a_stale_one() -> None:
    world = World(3)
    world.vm(100, "pve03", "memory: 1024\n")
    isolate_pve03(world)
    world.shared.confs[("pve03", "qemu", 100)] = "name: vm100\nmemory: 2048\n"

    report = list_guests(world)

    assert guest_row(report, 100).memory_mib == 2048
    assert guest_row(report, 100).state is GuestState.STOPPED, "the state still comes from the owner"
    assert codes_and_subjects(report) == [("GST-W-0008", "lab")]
    assert report.findings[0].evidence == ("guest 100: the configuration on pve03 differs from that on pve01, pve02",)


def test_a_guest_known_only_to_an_isolated_node_is_listed_with_an_ownership_conflict() -> None:
    world = World(3)
    world.vm(100, "pve03", status="running")
    isolate_pve03(world)
    del world.shared.confs[("pve03", "qemu", 100)]

    report = list_guests(world)

    assert (guest_row(report, 100).node, guest_row(report, 100).state) == ("pve03", GuestState.RUNNING)
    assert codes_and_subjects(report) == [("GST-E-0001", "100")]
    assert "pve01: no such guest" in report.findings[0].evidence


def test_a_guest_that_moves_during_the_poll_is_listed_once_with_an_info_finding() -> None:
    world = World(3)
    world.vm(100, "pve01")
    moved = Copy(dict(world.shared.confs))
    moved.confs[("pve02", "qemu", 100)] = moved.confs.pop(("pve01", "qemu", 100))
    world.own["pve02"] = moved

    report = list_guests(world)

    assert len(report.guests) == 1
    assert codes_and_subjects(report) == [("GST-I-0009", "lab")]
    assert report.exit_code is ExitCode.OK
    assert guest_row(report, 100).name == "vm100"


def test_guest_list_uses_another_nodes_copy_of_a_truncated_guest_configuration() -> None:
    world = World(3)
    world.vm(100, "pve01", "memory: 2048\n")
    torn = Copy({("pve01", "qemu", 100): "name: vm100\nmemo\n"})
    world.own["pve01"] = torn

    report = list_guests(world)

    assert (guest_row(report, 100).memory_mib, guest_row(report, 100).config_from) == (2048, "pve02")
    assert report.findings == ()
