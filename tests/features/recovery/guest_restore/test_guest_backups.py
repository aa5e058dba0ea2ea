"""``guest.backups`` lists the restore points of existing and deleted guests, and never hides what it could not read."""

from __future__ import annotations

import io
import time

import pytest

from pvefleet.cli.fleet import Fleet
from pvefleet.cli.views.console import console
from pvefleet.cli.views.untrusted_text import sanitized
from pvefleet.core.errors import ExitCode
from pvefleet.facts.backup.backups import SERVERS_LISTED_ONCE, KeyState
from pvefleet.features.guests.selector import SelectorError
from pvefleet.features.recovery.guest_restore.listing_command import list_backups
from pvefleet.features.recovery.guest_restore.listing_report import GuestBackupsReport
from pvefleet.features.recovery.guest_restore.listing_view import print_guest_backups
from tests.support.backup_scenarios import DAY, take_server_offline, with_backup_server, with_restore_point
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World

KEY, OTHER_KEY = (":".join([byte] * 32) for byte in ("a1", "b2"))
NODES = ("pve01", "pve02", "pve03")


@pytest.fixture
def world() -> World:
    """VM 100 has two backups and VM 101 has none. Guests 200 to 202 are deleted."""
    world = with_restore_point()
    world.vm(101, "pve02", name="new")
    world.backup(100, None, node="pve01", age=DAY, protected=1, notes="before upgrade")
    world.backup(200, "hostname: files\nrootfs: local-zfs:subvol-200-disk-0\ntags: prod\n", notes="monthly")
    world.backup(201, None, node="pve03", notes="mail")
    world.backup(202, None, node="pve03", notes="do not delete")
    return world


def listed(world: World, selector: str = "@all", *on: str) -> GuestBackupsReport:
    return list_backups(fleet_of(world, *on), selector)


def screen(report: GuestBackupsReport) -> str:
    output = io.StringIO()
    print_guest_backups(report, console(output, 100))
    return "\n".join(" ".join(line.split()) for line in output.getvalue().splitlines())


def test_guest_backups_lists_each_backup_once_with_the_nodes_that_can_read_it(world: World) -> None:
    report = listed(world, "100")

    assert (report.exit_code, report.complete) == (ExitCode.OK, True)
    assert [(backup.storage, backup.nodes) for backup in report.guests[0].backups] == [
        ("pbs", NODES),
        ("local", ("pve01",)),
    ]


def test_guest_backups_takes_the_name_of_a_deleted_guest_from_its_archive_or_else_its_notes(
    world: World,
) -> None:
    assert [(guest.vmid, guest.type, guest.name, guest.deleted) for guest in listed(world).guests] == [
        (100, "qemu", "web", False),
        (101, "qemu", "new", False),
        (200, "lxc", "files", True),
        (201, "qemu", "mail", True),
        (202, "qemu", None, True),
    ]


@pytest.mark.parametrize(
    ("selector", "vmids"),
    [("files", [200]), ("@tag-prod", [200]), ("101-201", [101, 200, 201]), ("@node-pve01", [100]), ("ma*", [201])],
)
def test_guest_backups_selector_also_matches_deleted_guests(world: World, selector: str, vmids: list[int]) -> None:
    assert [guest.vmid for guest in listed(world, selector).guests] == vmids


def test_guest_backups_with_named_nodes_lists_only_what_those_nodes_can_read(world: World) -> None:
    assert {volid.partition(":")[0] for volid in listed(world, "@all", "pve02").names} == {"pbs"}


def test_guest_backups_table_marks_deleted_guests_and_guests_without_a_backup(world: World) -> None:
    text = screen(listed(world))

    assert "101 new pve02 no backup" in text
    assert "200 files absent 2026-11-21 02:21" in text
    assert "local on pve01 protected" in text
    assert "5 restore points of 4 guests (3 not in this cluster); 1 guest without a backup" in text


def test_guest_backups_list_is_complete_although_a_shared_storage_is_offline_on_one_node(
    world: World,
) -> None:
    world.backup_storages["pbs"].offline_on.add("pve01")

    report = listed(world, "100")

    assert (report.complete, report.guests[0].backups[0].nodes) == (True, NODES[1:])


def test_guest_backups_warns_about_an_offline_storage_instead_of_reporting_no_backup(world: World) -> None:
    take_server_offline(world)
    world.backup_storages["pbs"].secrets = "no-password"

    report = listed(world)

    (finding,) = report.findings
    assert (report.exit_code, report.complete) == (ExitCode.WARNING, False)
    assert "pbs.pw is missing" in finding.message
    assert "no backup" not in screen(report)
    with pytest.raises(SelectorError) as error:
        listed(world, "200")
    assert "storage pbs could not be listed" in error.value.hint


def test_backup_list_is_marked_incomplete_if_a_node_is_dead(world: World) -> None:
    world.kill("pve03")

    report = listed(world)

    assert not report.complete
    (finding,) = (finding for finding in report.findings if finding.code == "BKP-W-0020")
    assert (finding.subject, finding.commands) == ("pve03", ("fab cluster.nodes",))


@pytest.mark.parametrize(
    ("secrets", "encrypted", "state"),
    [
        (f"key {KEY}", KEY, KeyState.PRESENT),
        (f"key {KEY}", KEY[:23], KeyState.PRESENT),
        (f"key {KEY}", "1", KeyState.PRESENT),
        (f"key {KEY}", "", KeyState.NOT_NEEDED),
        (f"key {OTHER_KEY}", KEY, KeyState.DIFFERENT),
        ("", KEY, KeyState.MISSING),
        ("expects-key", "", KeyState.MISSING),
    ],
)
def test_guest_backups_warns_if_the_storage_lacks_the_encryption_key_of_a_backup(
    secrets: str, encrypted: str, state: KeyState
) -> None:
    world = with_backup_server()
    world.backup_storages["pbs"].secrets = secrets
    world.backup(100, None, encrypted=encrypted)

    report = listed(world)

    assert report.guests[0].backups[0].key_state is state
    is_usable = state in (KeyState.PRESENT, KeyState.NOT_NEEDED)
    assert [finding.code for finding in report.findings] == ([] if is_usable else ["BKP-W-0021"])


def test_guest_backups_reports_a_renamed_archive_in_a_note_but_does_not_count_it_as_a_backup(
    world: World,
) -> None:
    world.backup(100, None, node="pve01", age=1, volid="local:backup/vzdump-qemu-100-keep.vma.zst")

    report = listed(world, "100")

    assert len(report.guests[0].backups) == 2
    assert [finding.code for finding in report.findings] == ["BKP-I-0023"]
    assert listed(world, "101").findings == ()


@pytest.mark.parametrize("lister_fails", [False, True])
def test_guest_backups_queries_a_backup_server_from_one_node_and_from_all_only_if_that_fails(
    monkeypatch: pytest.MonkeyPatch, lister_fails: bool
) -> None:
    world, poll, polls = with_restore_point(), Fleet.facts, []
    world.backup_storages["pbs"].offline_on = {"pve01"} if lister_fails else set()

    def poll_with_delegation(fleet, *sections):
        polls.append(SERVERS_LISTED_ONCE in sections)
        for name in ("pve02", "pve03"):
            world[name].overrides = {"restore-points": (0, "storage pbs pbs 1\ndelegated\n", "")} if polls[-1] else {}
        return poll(fleet, *sections)

    monkeypatch.setattr(Fleet, "facts", poll_with_delegation)

    (guest,) = list_backups(fleet_of(world), "@all").guests

    assert polls == ([True, False] if lister_fails else [True])
    assert guest.backups[0].nodes == ("pve01", "pve02", "pve03")[lister_fails:]


def test_backup_list_heading_names_the_time_zone(world: World) -> None:
    try:
        with pytest.MonkeyPatch.context() as monkeypatch:
            monkeypatch.setenv("TZ", "JST-9")
            time.tzset()
            text = screen(sanitized(listed(world, "100")))
    finally:
        time.tzset()

    assert "TAKEN (JST)" in text
    assert "2026-11-21 09:21 " in text
