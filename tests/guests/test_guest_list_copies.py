"""guest.list: where copies of a configuration or of a guest disagree, the one that counts is shown and it is said."""

from __future__ import annotations

from pvefleet.cluster.status_report import GuestState
from pvefleet.core.errors import ExitCode
from tests.support.guest_listing import codes, listed, row
from tests.support.guest_world import Copy, GuestWorld


def split(world: GuestWorld) -> Copy:
    """Cut pve03 off with a copy of its own, which is returned."""
    world["pve03"].part = 1
    own = Copy(dict(world.shared.confs))
    world.own["pve03"] = own
    return own


def test_in_a_split_the_quorate_side_says_who_owns_a_guest_and_the_dispute_is_critical() -> None:
    world = GuestWorld(3)
    world.vm(100, "pve03", "memory: 1024\n", status="running")
    split(world)
    world.shared.confs[("pve01", "qemu", 100)] = world.shared.confs.pop(("pve03", "qemu", 100)) + "cores: 4\n"
    world["pve01"].vms[100] = "stopped"

    report = listed(world)

    found = row(report, 100)
    assert (found.node, found.state, found.cores, found.config_from) == ("pve01", GuestState.STOPPED, 4, "pve01")
    assert codes(report) == [("GST-E-0001", "100")]
    assert report.findings[0].evidence == (
        "pve01: qemu guest owned by pve01",
        "pve02: qemu guest owned by pve01",
        "pve03: qemu guest owned by pve03",
    )


def test_a_guest_that_runs_on_two_nodes_is_critical() -> None:
    world = GuestWorld(3)
    world.vm(100, "pve03", status="running")
    split(world)
    world.shared.confs[("pve01", "qemu", 100)] = world.shared.confs.pop(("pve03", "qemu", 100))
    world["pve01"].vms[100] = "running"

    assert codes(listed(world)) == [("GST-E-0002", "100"), ("GST-E-0001", "100")]


def test_a_guest_that_runs_where_its_configuration_is_not_is_critical() -> None:
    """It was moved away and started from the other side, or not started yet, while its node was cut off."""
    world = GuestWorld(3)
    world.vm(100, "pve03")
    world["pve02"].ghosts.add(100)

    assert [(one.code, one.message) for one in listed(world).findings] == [
        ("GST-E-0012", "guest 100 is running on pve02, but its configuration is on pve03")
    ]

    world["pve03"].vms[100] = "running"
    assert codes(listed(world)) == [("GST-E-0002", "100")]


def test_a_guest_that_nobody_has_runs_all_the_same() -> None:
    world = GuestWorld(3)
    world["pve02"].ghosts.add(122)

    assert [one.message for one in listed(world).findings] == [
        "guest 122 is running on pve02, but its configuration does not exist on any node"
    ]


def test_a_guest_that_moves_runs_on_both_ends() -> None:
    world = GuestWorld(3)
    world.vm(100, "pve03", status="running")
    world["pve02"].ghosts.add(100)
    world.task("pve03", "qmigrate", 100)

    assert codes(listed(world)) == []


def test_what_runs_is_known_while_the_cluster_file_system_hangs() -> None:
    world = GuestWorld(3)
    world.vm(100, "pve03", status="running")
    world["pve03"].pmxcfs = "hung"

    assert row(listed(world), 100).state is GuestState.RUNNING


def test_the_owner_cut_off_has_an_older_copy_and_the_quorate_sides_is_shown() -> None:
    world = GuestWorld(3)
    world.vm(100, "pve03", "memory: 1024\n")
    split(world)
    world.shared.confs[("pve03", "qemu", 100)] = "name: vm100\nmemory: 2048\n"

    report = listed(world)

    assert row(report, 100).memory_mib == 2048
    assert row(report, 100).state is GuestState.STOPPED, "the state is the owner's to tell all the same"
    assert codes(report) == [("GST-W-0008", "lab")]
    assert report.findings[0].evidence == ("guest 100: the configuration on pve03 differs from that on pve01, pve02",)


def test_a_guest_that_only_the_side_cut_off_knows_is_listed_and_disputed() -> None:
    world = GuestWorld(3)
    world.vm(100, "pve03", status="running")
    split(world)
    del world.shared.confs[("pve03", "qemu", 100)]

    report = listed(world)

    assert (row(report, 100).node, row(report, 100).state) == ("pve03", GuestState.RUNNING)
    assert codes(report) == [("GST-E-0001", "100")]
    assert "pve01: no such guest" in report.findings[0].evidence


def test_a_guest_that_moved_while_it_was_read_is_a_note() -> None:
    world = GuestWorld(3)
    world.vm(100, "pve01")
    moved = Copy(dict(world.shared.confs))
    moved.confs[("pve02", "qemu", 100)] = moved.confs.pop(("pve01", "qemu", 100))
    world.own["pve02"] = moved

    report = listed(world)

    assert len(report.guests) == 1
    assert codes(report) == [("GST-I-0009", "lab")]
    assert report.exit_code is ExitCode.OK
    assert row(report, 100).name == "vm100"


def test_a_copy_that_is_not_understood_gives_way_to_one_that_is() -> None:
    world = GuestWorld(3)
    world.vm(100, "pve01", "memory: 2048\n")
    torn = Copy({("pve01", "qemu", 100): "name: vm100\nmemo\n"})
    world.own["pve01"] = torn

    report = listed(world)

    assert (row(report, 100).memory_mib, row(report, 100).config_from) == (2048, "pve02")
    assert report.findings == ()
