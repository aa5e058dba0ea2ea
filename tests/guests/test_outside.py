"""Guests of machines outside the cluster are theirs; one of the cluster's that runs there as well is a danger."""

from __future__ import annotations

import re
from collections.abc import Callable

import pytest

from pvefleet.cluster.node_standing import Standing
from pvefleet.cluster.outside_hosts import without_outside_disks
from pvefleet.cluster.status_report import GuestState
from pvefleet.core.finding import Severity
from pvefleet.facts.replication import REPLICATION
from pvefleet.facts.volumes import VOLUMES
from pvefleet.facts.zfs import SNAPSHOT_SIZES, ZFS
from pvefleet.guests import selection
from pvefleet.guests.selector import SelectorError, parse
from pvefleet.guests.status_rows import guest_rows
from pvefleet.snapshots import snapshot_guests
from pvefleet.snapshots.orphans import find_orphans
from tests.support.guest_listing import codes, listed
from tests.support.guest_world import Copy, GuestWorld
from tests.support.replication_world import ReplicationWorld

_UUID = "smbios1: uuid=4c4c4544-0044-4a10-8033-b4c04f4e354{}\n"


def cluster() -> GuestWorld:
    world = GuestWorld(3)
    world.vm(100, "pve01", _UUID.format(1), status="running", name="web01")
    world.vm(105, "pve03", _UUID.format(5), status="running", name="db01")
    return world


def has_own(world: GuestWorld, name: str, vmid: int, text: str = _UUID.format(9), *, status: str = "running") -> None:
    """Give a machine a /etc/pve of its own, with one guest."""
    world.own[name] = Copy({(name, "qemu", vmid): f"name: mail01\n{text}"})
    world[name].vms = {vmid: status}
    world[name].containers = {}


def not_yet_joined(world: GuestWorld) -> str:
    world.newcomer("pve04")
    return "pve04"


def removed(world: GuestWorld) -> str:
    """It was taken out of the nodelist, and has booted again with what it had of the cluster."""
    world.newcomer("pve04").corosync = "stopped"
    old = world._conf(2).replace("name: pve03", "name: pve04")
    for source in ("conf-local", "conf-cluster"):
        world["pve04"].overrides[source] = (0, old, "")
    return "pve04"


def of_another_cluster(world: GuestWorld) -> str:
    name = removed(world)
    for source, (_, text, _) in list(world[name].overrides.items()):
        world[name].overrides[source] = (0, text.replace("cluster_name: lab", "cluster_name: prod"), "")
    return name


def of_another_cluster_of_that_name(world: GuestWorld) -> str:
    """Its nodelist is newer than ours."""
    name = removed(world)
    for source, (_, text, _) in list(world[name].overrides.items()):
        world[name].overrides[source] = (0, re.sub(r"config_version: \d+", "config_version: 99", text), "")
    world[name].overrides["authkey"] = (0, f"{'b' * 64}  /etc/corosync/authkey\n", "")
    world[name].authority = "d" * 64
    return name


def set_up_anew(world: GuestWorld) -> str:
    world["pve03"].corosync = "absent"
    return "pve03"


WAYS = {
    not_yet_joined: Standing.ALONE,
    removed: Standing.REMOVED,
    of_another_cluster: Standing.FOREIGN,
    of_another_cluster_of_that_name: Standing.FOREIGN,
    set_up_anew: Standing.HALF_JOINED,
}


@pytest.mark.parametrize(("way", "standing"), WAYS.items(), ids=[way.__name__ for way in WAYS])
def test_a_guest_of_a_machine_outside_is_no_guest_of_the_cluster_whatever_its_number(
    way: Callable[[GuestWorld], str], standing: Standing
) -> None:
    world = cluster()
    name = way(world)
    has_own(world, name, 100)

    report = listed(world)

    assert [(one.vmid, one.node, one.state) for one in report.guests if one.vmid == 100] == [
        (100, "pve01", GuestState.RUNNING)
    ]
    assert [(one.vmid, one.name, one.node, one.state, one.outside) for one in report.outside] == [
        (100, "mail01", name, GuestState.RUNNING, standing)
    ]
    assert ("GST-I-0013", name) in codes(report)
    assert not [one for one in report.findings if one.severity is Severity.CRITICAL and one.code.startswith("GST")]


def test_a_member_that_is_cut_off_and_still_runs_its_guest_stays_critical() -> None:
    world = cluster()
    world["pve03"].part = 1
    world.own["pve03"] = Copy(dict(world.shared.confs))
    world.shared.confs[("pve01", "qemu", 105)] = world.shared.confs.pop(("pve03", "qemu", 105))
    world["pve01"].vms[105] = "running"

    found = codes(listed(world))

    assert ("GST-E-0002", "105") in found
    assert ("GST-E-0001", "105") in found


@pytest.mark.parametrize("way", [removed, not_yet_joined], ids=["removed", "reset"])
@pytest.mark.parametrize(
    ("here", "code"),
    [("running", "GST-E-0002"), ("stopped", "GST-E-0015")],
    ids=["runs-twice", "could-be-started"],
)
def test_a_guest_of_the_cluster_left_running_on_a_machine_outside_is_critical_by_its_marks(
    way: object, here: str, code: str
) -> None:
    world = cluster()
    name = way(world)  # type: ignore[operator]
    world["pve01"].vms[100] = here
    has_own(world, name, 100, _UUID.format(1))

    report = listed(world)

    assert (code, "100") in codes(report)
    assert report.outside == (), "it is not the machine's own"
    assert name in next(one.message for one in report.findings if one.code == code)


def test_a_guest_moved_while_its_node_was_cut_off_is_critical_after_the_removal_too() -> None:
    world = cluster()
    removed(world)
    world.own["pve04"] = Copy()
    world["pve04"].ghosts.add(100)

    assert ("GST-E-0002", "100") in codes(listed(world))


def test_guests_in_the_name_of_a_machine_that_was_set_up_anew_stay_listed_and_no_snapshot_is_taken_of_them() -> None:
    world = cluster()
    set_up_anew(world)
    has_own(world, "pve03", 101)

    report = listed(world)
    meant = selection.select_guests(world.listing(), "@all", ())
    findings = list(snapshot_guests.selection_findings(world.listing(), meant))

    assert [(one.vmid, one.node, one.state) for one in report.guests] == [
        (100, "pve01", GuestState.RUNNING),
        (105, "pve03", GuestState.UNKNOWN),
    ]
    assert ("GST-W-0010", "pve03") in codes(report)
    assert [one.vmid for one in meant.guests] == [100]
    assert [(one.code, one.subject) for one in findings] == [("GST-I-0014", "pve03"), ("GST-I-0013", "pve03")]
    assert "105" in findings[0].message


def test_a_removed_nodes_own_guest_that_the_cluster_still_has_in_its_name_is_told_once() -> None:
    world = cluster()
    removed(world)
    world.shared.confs[("pve04", "qemu", 110)] = _UUID.format(7)
    has_own(world, "pve04", 110, _UUID.format(7))

    report = listed(world)

    assert [(one.vmid, one.state, one.outside) for one in report.guests if one.node == "pve04"] == [
        (110, GuestState.RUNNING, Standing.REMOVED)
    ]
    assert report.outside == ()


def test_a_selector_means_the_clusters_guests_and_the_machine_that_is_named_alone_its_own() -> None:
    world = cluster()
    not_yet_joined(world)
    has_own(world, "pve04", 100)
    facts = world.listing()

    everywhere = selection.select_guests(facts, "100", ())
    there = selection.select_guests(facts, "100", ("pve04",))

    assert [guest.node for guest in everywhere.guests] == ["pve01"]
    assert [guest.node for guest in everywhere.outside] == ["pve04"]
    assert [guest.node for guest in there.guests] == ["pve04"]
    assert there.outside == ()
    assert [one.subject for one in snapshot_guests.selection_findings(facts, everywhere)] == ["pve04"]


def test_a_number_that_only_a_machine_outside_has_is_refused_for_a_change_and_says_how_it_is_meant() -> None:
    world = cluster()
    not_yet_joined(world)
    has_own(world, "pve04", 150)

    with pytest.raises(SelectorError, match="pve04") as refused:
        selection.select_guests(world.listing(), "150", ())

    assert "-H pve04" in refused.value.hint
    assert [one.vmid for one in listed(world, "150").outside] == [150]


def test_machines_without_a_cluster_keep_their_guests_apart_where_they_have_the_same_number() -> None:
    world = GuestWorld(0)
    for name, vmid in (("pve01", 100), ("pve02", 100), ("pve03", 103)):
        world.newcomer(name)
        has_own(world, name, vmid)

    report = listed(world)

    assert [(one.vmid, one.node, one.outside) for one in report.guests] == [(103, "pve03", None)]
    assert [(one.vmid, one.node) for one in report.outside] == [(100, "pve01"), (100, "pve02")]
    assert {code for code, _ in codes(report)} == {"GST-I-0013"}
    assert [one.node for one in listed(world, "100", on=("pve02",)).guests] == ["pve02"]


def test_status_has_the_guests_of_machines_outside_marked_and_those_of_the_cluster_whole() -> None:
    world = cluster()
    set_up_anew(world)
    has_own(world, "pve03", 100)

    rows = guest_rows(world.listing())

    assert [(one.vmid, one.node, one.state, one.outside) for one in rows] == [
        (100, "pve01", GuestState.RUNNING, None),
        (100, "pve03", GuestState.RUNNING, Standing.HALF_JOINED),
        (105, "pve03", GuestState.UNKNOWN, Standing.HALF_JOINED),
    ]


def test_the_disks_of_a_machine_outside_are_no_orphans_of_the_cluster() -> None:
    world = ReplicationWorld(3)
    not_yet_joined(world)
    has_own(world, "pve04", 150)
    world.pools.snapshot("vm-150-disk-0", "before", 60.0, "pve04")
    sections = (REPLICATION, ZFS, SNAPSHOT_SIZES, VOLUMES)
    facts = world.listing(*sections)

    assert [one.vmid for one in find_orphans(facts, parse("@all")).orphans] == [150], "the test must be able to fail"
    assert find_orphans(without_outside_disks(facts), parse("@all")).orphans == ()
