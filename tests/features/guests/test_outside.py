"""Tests for guests on nodes outside the cluster.

Such guests belong to their node. A cluster guest that also runs on such a node is critical.
"""

from __future__ import annotations

import re
from collections.abc import Callable

import pytest

from pvefleet.core.finding import Severity
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.storage.volumes import VOLUMES
from pvefleet.facts.storage.zfs import SNAPSHOT_SIZES, ZFS
from pvefleet.features.guests import selection
from pvefleet.features.guests.selector import SelectorError, parse
from pvefleet.features.snapshots import snapshot_guests
from pvefleet.features.snapshots.orphans import find_orphans
from pvefleet.features.status.guest_rows import guest_rows
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.nodes.outside_hosts import without_outside_disks
from pvefleet.model.nodes.standing import Standing
from tests.support.guest_listing import codes_and_subjects, list_guests
from tests.support.in_memory.state.guests import Copy
from tests.support.in_memory.world import World, make_storage_world

_UUID = "smbios1: uuid=4c4c4544-0044-4a10-8033-b4c04f4e354{}\n"


def cluster() -> World:
    world = World(3)
    world.vm(100, "pve01", _UUID.format(1), status="running", name="web01")
    world.vm(105, "pve03", _UUID.format(5), status="running", name="db01")
    return world


def add_own_guest(world: World, name: str, vmid: int, text: str = _UUID.format(9), *, status: str = "running") -> None:
    """Give a node its own /etc/pve with one guest."""
    world.own[name] = Copy({(name, "qemu", vmid): f"name: mail01\n{text}"})
    world[name].vms = {vmid: status}
    world[name].containers = {}


def not_yet_joined(world: World) -> str:
    world.add_standalone_node("pve04")
    return "pve04"


def removed(world: World) -> str:
    """Add a node that was removed from the nodelist and has rebooted with its old cluster configuration."""
    world.add_standalone_node("pve04").corosync = "stopped"
    old = world.generate_conf(2).replace("name: pve03", "name: pve04")
    for source in ("conf-local", "conf-cluster"):
        world["pve04"].overrides[source] = (0, old, "")
    return "pve04"


def of_another_cluster(world: World) -> str:
    name = removed(world)
    for source, (_, text, _) in list(world[name].overrides.items()):
        world[name].overrides[source] = (0, text.replace("cluster_name: lab", "cluster_name: prod"), "")
    return name


def of_another_cluster_of_that_name(world: World) -> str:
    """Add a node of another cluster that has the same name and a newer nodelist."""
    name = removed(world)
    for source, (_, text, _) in list(world[name].overrides.items()):
        world[name].overrides[source] = (0, re.sub(r"config_version: \d+", "config_version: 99", text), "")
    world[name].overrides["authkey"] = (0, f"{'b' * 64}  /etc/corosync/authkey\n", "")
    world[name].authority = "d" * 64
    return name


def set_up_anew(world: World) -> str:
    world["pve03"].corosync = "absent"
    return "pve03"


OUTSIDE_NODE_SETUPS = {
    not_yet_joined: Standing.ALONE,
    removed: Standing.REMOVED,
    of_another_cluster: Standing.FOREIGN,
    of_another_cluster_of_that_name: Standing.FOREIGN,
    set_up_anew: Standing.HALF_JOINED,
}


@pytest.mark.parametrize(
    ("add_node", "standing"), OUTSIDE_NODE_SETUPS.items(), ids=[add_node.__name__ for add_node in OUTSIDE_NODE_SETUPS]
)
def test_a_guest_on_a_non_member_node_is_listed_apart_from_the_cluster_guest_with_its_vmid(
    add_node: Callable[[World], str], standing: Standing
) -> None:
    world = cluster()
    name = add_node(world)
    add_own_guest(world, name, 100)

    report = list_guests(world)

    assert [(guest.vmid, guest.node, guest.state) for guest in report.guests if guest.vmid == 100] == [
        (100, "pve01", GuestState.RUNNING)
    ]
    assert [(guest.vmid, guest.name, guest.node, guest.state, guest.outside) for guest in report.outside] == [
        (100, "mail01", name, GuestState.RUNNING, standing)
    ]
    assert ("GST-I-0013", name) in codes_and_subjects(report)
    assert not [
        finding
        for finding in report.findings
        if finding.severity is Severity.CRITICAL and finding.code.startswith("GST")
    ]


def test_an_isolated_member_that_still_runs_its_reassigned_guest_is_critical() -> None:
    world = cluster()
    world["pve03"].partition = 1
    world.own["pve03"] = Copy(dict(world.shared.confs))
    world.shared.confs[("pve01", "qemu", 105)] = world.shared.confs.pop(("pve03", "qemu", 105))
    world["pve01"].vms[105] = "running"

    found = codes_and_subjects(list_guests(world))

    assert ("GST-E-0002", "105") in found
    assert ("GST-E-0001", "105") in found


@pytest.mark.parametrize("add_node", [removed, not_yet_joined], ids=["removed", "reset"])
@pytest.mark.parametrize(
    ("state_in_cluster", "code"),
    [("running", "GST-E-0002"), ("stopped", "GST-E-0015")],
    ids=["runs-twice", "could-be-started"],
)
def test_a_cluster_guest_running_on_a_non_member_node_is_identified_by_uuid_and_is_critical(
    add_node: object, state_in_cluster: str, code: str
) -> None:
    world = cluster()
    name = add_node(world)  # type: ignore[operator]
    world["pve01"].vms[100] = state_in_cluster
    add_own_guest(world, name, 100, _UUID.format(1))

    report = list_guests(world)

    assert (code, "100") in codes_and_subjects(report)
    assert report.outside == (), "the guest belongs to the cluster"
    assert name in next(finding.message for finding in report.findings if finding.code == code)


def test_a_reassigned_guest_that_still_runs_on_a_removed_node_is_critical() -> None:
    world = cluster()
    removed(world)
    world.own["pve04"] = Copy()
    world["pve04"].unconfigured_vms.add(100)

    assert ("GST-E-0002", "100") in codes_and_subjects(list_guests(world))


def test_cluster_guests_of_a_reinstalled_node_are_listed_but_not_selected_for_snapshots() -> None:
    world = cluster()
    set_up_anew(world)
    add_own_guest(world, "pve03", 101)

    report = list_guests(world)
    selected = selection.select_guests(world.guest_facts(), "@all", ())
    findings = list(snapshot_guests.selection_findings(world.guest_facts(), selected))

    assert [(guest.vmid, guest.node, guest.state) for guest in report.guests] == [
        (100, "pve01", GuestState.RUNNING),
        (105, "pve03", GuestState.UNKNOWN),
    ]
    assert ("GST-W-0010", "pve03") in codes_and_subjects(report)
    assert [guest.vmid for guest in selected.guests] == [100]
    assert [(finding.code, finding.subject) for finding in findings] == [
        ("GST-I-0014", "pve03"),
        ("GST-I-0013", "pve03"),
    ]
    assert "105" in findings[0].message


def test_a_guest_configured_on_both_a_removed_node_and_the_cluster_is_listed_once() -> None:
    world = cluster()
    removed(world)
    world.shared.confs[("pve04", "qemu", 110)] = _UUID.format(7)
    add_own_guest(world, "pve04", 110, _UUID.format(7))

    report = list_guests(world)

    assert [(guest.vmid, guest.state, guest.outside) for guest in report.guests if guest.node == "pve04"] == [
        (110, GuestState.RUNNING, Standing.REMOVED)
    ]
    assert report.outside == ()


def test_a_selector_matches_the_guests_of_a_non_member_node_only_if_that_node_is_named() -> None:
    world = cluster()
    not_yet_joined(world)
    add_own_guest(world, "pve04", 100)
    facts = world.guest_facts()

    everywhere = selection.select_guests(facts, "100", ())
    on_pve04 = selection.select_guests(facts, "100", ("pve04",))

    assert [guest.node for guest in everywhere.guests] == ["pve01"]
    assert [guest.node for guest in everywhere.outside] == ["pve04"]
    assert [guest.node for guest in on_pve04.guests] == ["pve04"]
    assert on_pve04.outside == ()
    assert [finding.subject for finding in snapshot_guests.selection_findings(facts, everywhere)] == ["pve04"]


def test_selecting_a_vmid_that_only_a_non_member_node_has_fails_with_a_hint_to_name_the_node() -> None:
    world = cluster()
    not_yet_joined(world)
    add_own_guest(world, "pve04", 150)

    with pytest.raises(SelectorError, match="pve04") as refused:
        selection.select_guests(world.guest_facts(), "150", ())

    assert "-H pve04" in refused.value.hint
    assert [guest.vmid for guest in list_guests(world, "150").outside] == [150]


def test_standalone_nodes_with_the_same_vmid_have_their_guests_listed_separately() -> None:
    world = World(0)
    for name, vmid in (("pve01", 100), ("pve02", 100), ("pve03", 103)):
        world.add_standalone_node(name)
        add_own_guest(world, name, vmid)

    report = list_guests(world)

    assert [(guest.vmid, guest.node, guest.outside) for guest in report.guests] == [(103, "pve03", None)]
    assert [(guest.vmid, guest.node) for guest in report.outside] == [(100, "pve01"), (100, "pve02")]
    assert {code for code, _ in codes_and_subjects(report)} == {"GST-I-0013"}
    assert [guest.node for guest in list_guests(world, "100", on=("pve02",)).guests] == ["pve02"]


def test_status_marks_the_guests_of_a_non_member_node_and_keeps_every_cluster_guest() -> None:
    world = cluster()
    set_up_anew(world)
    add_own_guest(world, "pve03", 100)

    rows = guest_rows(world.guest_facts())

    assert [(row.vmid, row.node, row.state, row.outside) for row in rows] == [
        (100, "pve01", GuestState.RUNNING, None),
        (100, "pve03", GuestState.RUNNING, Standing.HALF_JOINED),
        (105, "pve03", GuestState.UNKNOWN, Standing.HALF_JOINED),
    ]


def test_volumes_on_a_non_member_node_are_not_reported_as_orphans_of_the_cluster() -> None:
    world = make_storage_world(3)
    not_yet_joined(world)
    add_own_guest(world, "pve04", 150)
    world.pools.snapshot("vm-150-disk-0", "before", 60.0, "pve04")
    sections = (REPLICATION, ZFS, SNAPSHOT_SIZES, VOLUMES)
    facts = world.guest_facts(*sections)

    assert [orphan.vmid for orphan in find_orphans(facts, parse("@all")).orphans] == [150], (
        "without the filter, the volume is an orphan"
    )
    assert find_orphans(without_outside_disks(facts), parse("@all")).orphans == ()
