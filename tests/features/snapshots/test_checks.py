"""Tests for snapshot.list: the snapshot tree, the state and size of each snapshot, and the findings."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from parsers import guest_conf, guest_listsnapshot
from pvefleet.core.errors import ExitCode, UnreachableReason
from pvefleet.facts.guests.configs import SNAPSHOT_DESCRIPTIONS
from pvefleet.facts.storage.zfs import SNAPSHOT_SIZES
from pvefleet.features.guests.selector import parse
from pvefleet.features.snapshots.listing import snapshot_list, walk_snapshot_tree
from pvefleet.features.snapshots.report import GuestSnapshots, SnapshotListReport, SnapshotOrigin, SnapshotState
from tests.support.in_memory.world import World

FIXTURES = Path(__file__).parents[2] / "fixtures" / "pve-9.2"
NOW = 1_795_231_264
"""The time at which the cluster model's facts are collected: 2026-11-21T03:21:04Z."""


def list_snapshots(world: World, selector: str = "@all") -> SnapshotListReport:
    return snapshot_list(world.guest_facts(SNAPSHOT_DESCRIPTIONS, states=False), parse(selector))


def codes(report: SnapshotListReport) -> list[tuple[str, str]]:
    return [(finding.code, finding.subject) for finding in report.findings]


def names(guest: GuestSnapshots) -> list[tuple[int, str]]:
    return [(entry.depth, entry.name) for entry in guest.snapshots or ()]


def snapshot(name: str, at: int = NOW - 3600, parent: str = "", more: str = "", description: str = "") -> str:
    text = f"\n[{name}]\n" + "".join(f"#{line}\n" for line in description.splitlines())
    return text + f"cores: 1\n{more}" + (f"parent: {parent}\n" if parent else "") + f"snaptime: {at}\n"


def test_snapshot_size_sums_the_owners_disks_and_ram_state_and_is_unknown_without_zfs() -> None:
    world = World(2)
    world.vm(100, "pve01", snapshot("one") + snapshot("two", NOW - 60, "one"))
    for disk in (0, 1):
        world.pools.snapshot(f"vm-100-disk-{disk}", "one", 3, "pve01", "pve02")
    world.pools.snapshot("vm-1001-disk-0", "two", 5, "pve01")

    def sizes() -> dict[str, int | None]:
        (guest,) = snapshot_list(world.guest_facts(SNAPSHOT_SIZES), parse("@all")).guests
        return {entry.name: entry.bytes for entry in guest.snapshots or ()}

    assert sizes() == {"one": 6 << 20, "two": None}
    world["pve01"].overrides["snapshot-sizes"] = (
        0,
        "rpool/data/vm-100-disk-0@one\t7\nrpool/data/vm-100-state-one\t9\n",
        "",
    )
    assert sizes() == {"one": 16, "two": None}
    world.pools.without.add("pve01")
    del world["pve01"].overrides["snapshot-sizes"]
    assert sizes() == {"one": None, "two": None}


def test_snapshot_list_reports_all_fields_of_a_guests_snapshots() -> None:
    world = World(3)
    world.vm(
        100,
        "pve01",
        "parent: after\n"
        + snapshot("after", NOW - 60, "before", "vmstate: local:100/vm-100-state-after.raw\n")
        + snapshot("before", NOW - 86400, description="vor dem Update\nzweite Zeile, %C3%BC"),
    )
    world.vm(101, "pve02")

    report = list_snapshots(world)

    assert (report.findings, report.exit_code) == ((), ExitCode.OK)
    assert (report.guests_total, report.snapshots_total, report.ram_total) == (2, 2, 1)
    guest = report.guests[0]
    assert (guest.vmid, guest.name, guest.node, guest.config_from, guest.lock) == (100, "vm100", "pve01", "pve01", "")
    assert guest.current_parent == "after"
    assert guest.snapshots is not None
    before, after = guest.snapshots
    assert (before.name, before.parent, before.depth, before.ram) == ("before", None, 0, False)
    assert (before.taken_at, before.age_seconds) == ("2026-11-20T03:21:04Z", 86400)
    assert before.description == "vor dem Update\nzweite Zeile, ü"
    assert (after.name, after.parent, after.depth, after.ram) == ("after", "before", 1, True)
    assert (after.state, after.snapstate, after.at_work, after.origin) == (
        SnapshotState.COMPLETE,
        "",
        None,
        SnapshotOrigin.MANUAL,
    )
    assert report.guests[1].snapshots == ()


def test_the_snapshot_tree_matches_the_output_of_qm_listsnapshot() -> None:
    """Both fixtures were captured from the same guest: its configuration and its ``qm listsnapshot`` output."""
    conf = guest_conf.read((FIXTURES / "guest_conf--snapshots.out").read_text())
    native = guest_listsnapshot.read((FIXTURES / "guest_listsnapshot--qm-tree.out").read_text())

    computed = [(entry.name, depth, parent) for entry, depth, parent in walk_snapshot_tree(conf)]

    assert computed == [(entry.name, entry.depth, entry.parent) for entry in native.snapshots]
    assert conf.get("parent") == native.current_parent


def test_snapshot_list_reads_the_snapshots_of_a_dead_nodes_guest_from_another_node() -> None:
    world = World(3)
    world.vm(100, "pve02", "parent: s1\n" + snapshot("s1"))
    world.kill("pve02")

    report = list_snapshots(world)

    assert names(report.guests[0]) == [(0, "s1")]
    assert report.guests[0].config_from == "pve01"
    assert codes(report) == [("NOD-E-0001", "pve02")]


def test_snapshot_list_is_complete_on_the_last_surviving_node_without_quorum() -> None:
    world = World(3)
    for number, node in enumerate(world.nodes):
        world.vm(100 + number, node, snapshot("s1"))
    world.kill("pve01")
    world.kill("pve02")

    assert list_snapshots(world).snapshots_total == 3


def test_snapshots_of_a_guest_with_an_unparsable_config_are_unknown_instead_of_empty() -> None:
    world = World(3)
    world.vm(100, "pve02", "broken\n", name="")

    guest = list_snapshots(world).guests[0]

    assert (guest.snapshots, guest.lock, guest.config_from) == (None, None, "")


@pytest.mark.parametrize(
    ("kind", "name", "origin"),
    [
        ("qemu", "before-upgrade", SnapshotOrigin.MANUAL),
        ("qemu", "autodaily261101000000", SnapshotOrigin.AUTOMATIC),
        ("lxc", "autohourly_2026_11_01T00_00_01", SnapshotOrigin.AUTOMATIC),
        ("qemu", "automation", SnapshotOrigin.MANUAL),
        ("qemu", "auto2024", SnapshotOrigin.MANUAL),
        ("qemu", "__replicate_100-0_1795233562__", SnapshotOrigin.REPLICATION),
        ("lxc", "__migration__", SnapshotOrigin.MIGRATION),
        ("qemu", "__base__", SnapshotOrigin.TEMPLATE),
        ("lxc", "vzdump", SnapshotOrigin.BACKUP),
        ("qemu", "vzdump", SnapshotOrigin.MANUAL),
    ],
)
def test_the_origin_of_a_snapshot_is_derived_from_its_name(kind: str, name: str, origin: SnapshotOrigin) -> None:
    world = World(1)
    (world.vm if kind == "qemu" else world.ct)(100, "pve01", snapshot(name))

    snapshots = list_snapshots(world).guests[0].snapshots

    assert snapshots is not None
    assert snapshots[0].origin is origin


@pytest.mark.parametrize(
    ("snapstate", "state"),
    [("prepare", SnapshotState.MAKING), ("delete", SnapshotState.DELETING), ("resume", SnapshotState.OTHER)],
)
def test_an_incomplete_snapshot_is_a_warning_unless_a_task_is_working_on_it(
    snapstate: str, state: SnapshotState
) -> None:
    world = World(3)
    world.vm(100, "pve01", "lock: snapshot\n" + snapshot("s1", more=f"snapstate: {snapstate}\n"))

    report = list_snapshots(world)
    snapshots = report.guests[0].snapshots
    assert snapshots is not None
    assert (snapshots[0].state, snapshots[0].snapstate, snapshots[0].at_work) == (state, snapstate, False)
    assert codes(report) == [("SNP-W-0001", "100/s1")]

    world.task("pve01", "qmsnapshot", 100)
    report = list_snapshots(world)
    snapshots = report.guests[0].snapshots
    assert snapshots is not None
    assert snapshots[0].at_work is True
    assert codes(report) == []


def test_an_incomplete_snapshot_on_a_dead_node_is_a_warning() -> None:
    world = World(3)
    world.vm(100, "pve02", snapshot("s1", more="snapstate: delete\n"))
    world.kill("pve02")

    report = list_snapshots(world)

    assert codes(report)[1:] == [("SNP-W-0001", "100/s1")]
    assert report.findings[1].message == "snapshot s1 of guest 100 is incomplete, and pve02 is down"


def test_an_incomplete_snapshot_on_a_node_that_rejects_the_login_is_only_info() -> None:
    world = World(3)
    world.vm(100, "pve02", snapshot("s1", more="snapstate: delete\n"))
    world["pve02"].unreachable = UnreachableReason.AUTH_REJECTED

    assert codes(list_snapshots(world))[1:] == [("SNP-I-0002", "100/s1")]


def test_a_vzdump_snapshot_is_reported_as_leftover_unless_a_backup_is_running() -> None:
    world = World(3)
    world.ct(100, "pve01", snapshot("vzdump"))
    assert codes(list_snapshots(world)) == [("SNP-W-0004", "100")]

    world.ct(100, "pve01", "lock: backup\n" + snapshot("vzdump"))
    world.task("pve01", "vzdump", "")
    assert codes(list_snapshots(world)) == []


def test_a_snapshot_with_a_future_time_is_an_info_finding_and_has_a_negative_age() -> None:
    world = World(3)
    world.vm(100, "pve01", snapshot("s1", NOW + 3600) + snapshot("s2", NOW + 20))

    report = list_snapshots(world)

    assert codes(report) == [("SNP-I-0005", "lab")]
    assert report.findings[0].evidence == ("100/s1: 2026-11-21T04:21:04Z",)
    ages = [entry.age_seconds for entry in report.guests[0].snapshots or ()]
    assert ages == [-20, -3600]
    assert report.exit_code is ExitCode.OK


@pytest.mark.parametrize("text", ["\n[s1]\ncores: 1\n", "\n[s1]\nsnaptime: 99999999999999\n"])
def test_a_snapshot_with_a_missing_or_out_of_range_time_has_no_age(text: str) -> None:
    world = World(3)
    world.vm(100, "pve01", text)

    snapshots = list_snapshots(world).guests[0].snapshots

    assert snapshots is not None
    assert (snapshots[0].taken_at, snapshots[0].age_seconds) == (None, None)


def test_snapshot_list_reports_cycles_and_missing_parents_and_shows_each_snapshot_once() -> None:
    world = World(3)
    world.vm(
        100,
        "pve01",
        "parent: lost\n"
        + snapshot("a", 5, "b")
        + snapshot("b", 6, "c")
        + snapshot("c", 7, "a")
        + snapshot("orphan", 8, "gone")
        + snapshot("child", 9, "orphan")
        + snapshot("self", 10, "self"),
    )

    report = list_snapshots(world)

    assert names(report.guests[0]) == [(0, "orphan"), (1, "child"), (0, "a"), (1, "c"), (2, "b"), (0, "self")]
    assert report.guests[0].current_parent is None
    assert codes(report) == [("SNP-W-0003", "100")]
    assert report.findings[0].evidence == (
        "snapshot a has the parent b, which forms a cycle",
        "snapshot orphan has the parent gone, which does not exist",
        "snapshot self has the parent self, which forms a cycle",
        "the current state has the parent lost, which does not exist",
    )


def test_snapshot_list_reports_findings_only_for_the_selected_guests() -> None:
    world = World(3)
    world.vm(100, "pve01", "parent: lost\n")
    world.vm(101, "pve01")

    assert codes(list_snapshots(world, "101")) == []
    assert codes(list_snapshots(world, "100")) == [("SNP-W-0003", "100")]


chains = st.lists(
    st.tuples(st.integers(0, 7), st.one_of(st.none(), st.integers(0, 9)), st.integers(0, 5)),
    max_size=8,
    unique_by=lambda row: row[0],
)


@pytest.mark.slow
@given(chains)
def test_walking_any_snapshot_tree_yields_each_snapshot_once_after_its_parent(
    rows: list[tuple[int, int | None, int]],
) -> None:
    text = "".join(snapshot(f"s{name}", at, "" if parent is None else f"s{parent}") for name, parent, at in rows)
    conf = guest_conf.read("cores: 1\n" + text)

    placed = list(walk_snapshot_tree(conf))

    assert sorted(entry.name for entry, _, _ in placed) == sorted(entry.name for entry in conf.snapshots)
    depths: dict[str, int] = {}
    for entry, depth, parent in placed:
        assert depth == (0 if parent is None else depths[parent] + 1), "a parent precedes its children"
        assert parent in (None, entry.parent)
        depths[entry.name] = depth


def test_walking_the_snapshot_tree_handles_a_chain_of_5000_snapshots() -> None:
    text = "cores: 1\n" + "".join(snapshot(f"s{n}", n, f"s{n - 1}" if n else "") for n in range(5000))

    assert [depth for _, depth, _ in walk_snapshot_tree(guest_conf.read(text))] == list(range(5000))
