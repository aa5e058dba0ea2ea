"""Tests for guest.list with unparsable guest configurations and stale locks."""

from __future__ import annotations

import pytest

from pvefleet.core.errors import ExitCode, UnreachableReason
from pvefleet.model.guests.guest import GuestState
from tests.support.guest_listing import codes_and_subjects, guest_row, list_guests
from tests.support.in_memory.world import World


def test_guest_list_reports_an_invalid_configuration_line_and_keeps_the_other_options() -> None:
    world = World(3)
    world.vm(100, "pve01", "Memory: kiwi\nmemory: 1024\n", status="running")
    world.vm(101, "pve01")

    report = list_guests(world)

    guest = guest_row(report, 100)
    assert (guest.name, guest.state, guest.memory_mib, guest.config_from) == (
        "vm100",
        GuestState.RUNNING,
        1024,
        "pve01",
    )
    assert codes_and_subjects(report) == [("GST-W-0003", "100")]
    assert report.findings[0].evidence == ("qemu-server/100.conf on pve01, line 2: 'Memory: <withheld>'",)
    assert report.exit_code is ExitCode.WARNING
    assert list_guests(world, "101").findings == ()
    assert list_guests(world, "101").exit_code is ExitCode.OK


def test_raw_lxc_options_are_valid_without_a_value_or_a_colon() -> None:
    world = World(3)
    world.ct(110, "pve01", "memory: 2048\nlxc.cap.drop:\nlxc.apparmor.profile = unconfined\n")

    report = list_guests(world)

    assert (guest_row(report, 110).memory_mib, report.findings) == (2048, ())


def test_guest_list_reports_an_unparsable_configuration_and_still_lists_the_other_guests() -> None:
    world = World(3)
    world.vm(100, "pve01", "this is no option\n", status="running", name="")
    world.vm(101, "pve01")

    report = list_guests(world)

    guest = guest_row(report, 100)
    assert (guest.state, guest.memory_mib, guest.config_from) == (GuestState.RUNNING, None, "")
    assert guest_row(report, 101).memory_mib == 512
    assert codes_and_subjects(report) == [("GST-W-0003", "100")]
    assert report.findings[0].evidence == (
        "qemu-server/100.conf on pve01, line 1: expected an option, a section or a comment",
    )
    assert report.exit_code is ExitCode.NOT_UNDERSTOOD


def test_guest_list_reports_a_guest_that_is_in_the_vmlist_without_a_configuration_file() -> None:
    world = World(3)
    world.vm(100, "pve01")
    for node in world.nodes.values():
        node.overrides["vmlist"] = (
            0,
            '{"version": 2, "ids": {"100": {"node": "pve01", "type": "qemu", "version": 1},'
            ' "105": {"node": "pve02", "type": "lxc", "version": 1}}}',
            "",
        )

    report = list_guests(world)

    assert codes_and_subjects(report) == [("GST-W-0006", "105")]
    guest = guest_row(report, 105)
    assert (guest.type, guest.node, guest.name, guest.memory_mib) == ("lxc", "pve02", None, None)


@pytest.mark.parametrize(
    ("lock", "task", "expected"),
    [
        ("backup", None, [("GST-W-0004", "100")]),
        ("backup", ("vzdump", 100), []),
        ("backup", ("vzdump", ""), []),
        ("backup", ("vzdump", 999), [("GST-W-0004", "100")]),
        ("snapshot", ("qmsnapshot", 100), []),
        ("snapshot", ("vzdump", ""), [("GST-W-0004", "100")]),
        ("migrate", ("qmigrate", 100), []),
        ("clone", ("qmclone", 900), []),
        ("clone", ("qmigrate", 900), [("GST-W-0004", "100")]),
        ("suspended", None, []),
    ],
)
def test_a_guest_lock_is_reported_as_stale_unless_a_matching_task_is_running(
    lock: str, task: tuple[str, int | str] | None, expected: list[tuple[str, str]]
) -> None:
    world = World(3)
    world.vm(100, "pve02", f"lock: {lock}\n")
    if task:
        world.task("pve02", *task)

    report = list_guests(world)

    assert codes_and_subjects(report) == expected
    assert guest_row(report, 100).lock == lock


def test_the_lock_of_a_guest_on_a_dead_node_is_reported_as_stale() -> None:
    world = World(3)
    world.vm(100, "pve02", "lock: migrate\n")
    world.kill("pve02")

    report = list_guests(world)

    assert codes_and_subjects(report) == [("NOD-E-0001", "pve02"), ("GST-W-0004", "100")]
    assert report.findings[1].message == "guest 100 is locked (migrate), but pve02 is down"


@pytest.mark.parametrize("dead", [False, True])
def test_the_fix_for_a_stale_lock_works_while_another_node_is_dead(dead: bool) -> None:
    world = World(3)
    world.vm(100, "pve02", "lock: backup\n")
    if dead:
        world.kill("pve03")

    assert list_guests(world).findings[-1].fix.endswith("guest.unlock 100")


def test_a_guest_lock_on_a_live_but_unreachable_node_is_not_reported_as_stale() -> None:
    world = World(3)
    world.vm(100, "pve02", "lock: backup\n")
    world["pve02"].unreachable = UnreachableReason.TIMEOUT

    assert codes_and_subjects(list_guests(world)) == [("NOD-W-0002", "pve02"), ("GST-I-0005", "100")]


def test_an_incomplete_snapshot_and_its_lock_produce_a_single_finding() -> None:
    world = World(3)
    world.vm(100, "pve02", "lock: snapshot\n\n[live1]\nsnapstate: prepare\nsnaptime: 5\n")

    report = list_guests(world)

    assert codes_and_subjects(report) == [("SNP-W-0001", "100/live1")]
    assert report.findings[0].evidence == ("snapstate: prepare", "lock: snapshot")


def test_guest_list_includes_and_reports_the_guests_of_a_removed_node() -> None:
    world = World(3)
    world.shared.confs[("pve09", "qemu", 100)] = "name: old\n"

    report = list_guests(world)

    assert ("GST-W-0010", "pve09") in codes_and_subjects(report)
    assert guest_row(report, 100).name == "old"
    assert list_guests(world, "@node-pve09").guests[0].vmid == 100
