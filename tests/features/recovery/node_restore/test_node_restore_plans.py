"""What ``node.restore`` refuses, and which guests it releases."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace

import pytest

from parsers import ip_addr
from pvefleet.core.errors import Refused, UnreachableReason, UsageError
from pvefleet.core.fingerprint import ClusterFingerprint
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.planning import Planned, plan
from pvefleet.features.recovery.node_restore.cluster_files import rebuilt_files
from pvefleet.features.recovery.node_restore.network import plan_network
from pvefleet.features.recovery.node_restore.procedure import RestoreNode
from pvefleet.features.recovery.node_restore.situation import Mode
from tests.support.fixes import fix_problem
from tests.support.node_restore_stage import (
    NETWORK,
    NODE,
    RebuildWorld,
    host_files,
    mac,
    make_backup,
    make_node_restore,
)
from tests.support.outcomes import advice_lines
from tests.support.pending_imports import add_import
from tests.support.plans import facts_for

OTHERS = ("pve01", "pve03")


def planned(world: RebuildWorld, procedure: RestoreNode, *accepted: str) -> Planned:
    facts = facts_for(procedure, world)
    if reinstalled := procedure.special_hosts.reinstalled:
        facts = reinstalled.with_future_identity(facts)
    result = plan(procedure, facts, [Accept(*key.partition(":")[::2], "checked") for key in accepted])
    assert [text for finding in result.report.findings if (text := fix_problem(finding))] == []
    return result


def refusals(world: RebuildWorld, procedure: RestoreNode, *accepted: str) -> list[str]:
    return list(planned(world, procedure, *accepted).report.refusals)


def step_ids(result: Planned) -> list[str]:
    assert result.report.refusals == ()
    return [step.id.removesuffix(f"/{NODE}") for step in result.report.steps]


@pytest.fixture
def world() -> RebuildWorld:
    found = RebuildWorld()
    found.reinstall(NODE)
    return found


def test_node_restore_holds_the_guests_before_the_node_joins_a_quorate_cluster(world: RebuildWorld) -> None:
    result = planned(world, make_node_restore(make_backup(world)))

    assert step_ids(result)[:9] == "stage files network keep-network storage hold join discard finish".split()  # noqa: SIM905
    assert (result.premise.mode, result.premise.network.nics) == (Mode.JOIN, {"eno0": "eth0", "eno1": "eth1"})


def test_node_restore_holds_the_guests_after_the_join_if_the_cluster_needs_the_node_for_quorum(
    world: RebuildWorld,
) -> None:
    world.kill("pve03")
    assert refusals(world, make_node_restore(make_backup(world))) == ["NRS-E-0003:pve03"]

    result = planned(world, make_node_restore(make_backup(world), off={"pve03": "burnt"}))
    assert step_ids(result)[5:9] == ["join", "discard", "hold-joined", "finish"]


def test_node_restore_disables_replication_that_would_overwrite_the_old_disk_of_a_failed_over_guest(
    world: RebuildWorld,
) -> None:
    backup = make_backup(world)
    world.shared.confs["pve01", "qemu", 101] = world.shared.confs.pop((NODE, "qemu", 101))
    world.job("101-0", NODE, on="pve01", exists=False)
    assert "disable-jobs" not in step_ids(planned(world, make_node_restore(backup)))

    world.pools.volume(NODE, "vm-101-disk-0")
    assert step_ids(planned(world, make_node_restore(backup)))[6:8] == ["disable-jobs", "join"]


def test_node_restore_also_disables_replication_for_a_guest_disk_that_is_newer_than_the_backup(
    world: RebuildWorld,
) -> None:
    backup = make_backup(world)
    world.vm(102, "pve01", "scsi0: local-zfs:vm-102-disk-0,size=4G\n")
    world.job("102-0", NODE, on="pve01", exists=False)
    world.pools.volume(NODE, "vm-102-disk-0")

    assert planned(world, make_node_restore(backup)).premise.jobs == ("102-0",)


def test_node_restore_after_a_join_without_quorum_first_disables_replication_once_quorum_returns() -> None:
    world = RebuildWorld()
    world.vm(102, "pve01", "scsi0: local-zfs:vm-102-disk-0,size=4G\n")
    world.job("102-0", NODE, on="pve01", exists=False)
    world.pools.volume(NODE, "vm-102-disk-0")
    world[NODE].overrides["restore-state"] = (
        0,
        f'{NODE}\n\n\n{{"attempt": "a", "stages": ["joined"], "notes": []}}',
        "",
    )

    assert step_ids(planned(world, RestoreNode(NODE)))[:3] == ["disable-jobs", "hold-joined", "finish"]


def test_node_restore_of_a_further_node_releases_no_guest_of_a_rebuild(world: RebuildWorld) -> None:
    world.hold(100, 101, since=20)
    assert "release/100" in step_ids(planned(world, make_node_restore(make_backup(world))))

    for name in OTHERS:
        world[name].outputs["restore-origin"] = (0, "fingerprint\n10 20\n", "")

    assert step_ids(planned(world, make_node_restore(make_backup(world))))[-1] == "finish"


def test_node_restore_holds_a_guest_again_whose_release_was_incomplete(world: RebuildWorld) -> None:
    world.hold(100, by="guest.restore", complete=False, released=True)

    assert planned(world, make_node_restore(make_backup(world))).premise.hold == (100, 101)


@pytest.mark.parametrize(
    "changes",
    [
        {"problems": ("config.db has guest 100 twice",)},
        {"hosts": {NODE: host_files({}), "pve01": replace(host_files({}), database_version=6000)}},
    ],
    ids=["damaged", "outdated"],
)
def test_node_restore_rebuilds_the_cluster_from_a_damaged_or_outdated_backup_only_if_accepted(
    world: RebuildWorld, changes: dict[str, object]
) -> None:
    procedure = make_node_restore(make_backup(world, **changes))
    assert refusals(world, procedure) == []

    world.reinstall(*OTHERS)
    assert refusals(world, procedure) == [f"NRS-W-0013:{NODE}"]
    assert refusals(world, procedure, "NRS-W-0013") == []


def test_rebuilt_cluster_database_renames_the_second_configuration_of_a_duplicate_vmid(world: RebuildWorld) -> None:
    files = rebuilt_files(make_backup(world, {"nodes/pve03/qemu-server/100.conf": "memory: 1\n"}), by="", now=1)

    assert sorted(path.rpartition("/")[2] for path in files if "/100.conf" in path) == [
        "100.conf",
        "100.conf.duplicate",
    ]


def test_cluster_rebuild_is_refused_if_a_node_added_after_the_backup_is_not_confirmed_off(world: RebuildWorld) -> None:
    backup = make_backup(world)
    world.reinstall(*OTHERS)
    world.add_standalone_node("pve04")
    world.kill("pve04")

    assert refusals(world, make_node_restore(backup)) == ["NRS-E-0003:pve04"]


def test_node_restore_refuses_a_running_node_that_was_not_reinstalled() -> None:
    world = RebuildWorld()

    assert f"NRS-E-0001:{NODE}" in refusals(world, make_node_restore(make_backup(world)))


def test_node_restore_is_refused_while_a_member_still_has_a_corosync_link_to_the_old_node(world: RebuildWorld) -> None:
    world["pve01"].overrides["links"] = RebuildWorld().answer("pve01", "links")

    assert refusals(world, make_node_restore(make_backup(world))) == [f"EVD-E-0001:{NODE}"]


def test_node_restore_is_refused_if_an_old_address_answers_ping_although_the_node_is_declared_off(
    world: RebuildWorld,
) -> None:
    procedure = make_node_restore(make_backup(world), {"signs_of_life": {NODE: ("ping",)}}, off={NODE: "unplugged"})

    assert refusals(world, procedure) == [f"EVD-E-0001:{NODE}"]


def test_node_restore_to_other_hardware_needs_a_nic_mapping_and_the_old_server_declared_off(
    world: RebuildWorld,
) -> None:
    backup, nics = make_backup(world, hosts={NODE: host_files({}, nodeid=9)}), {"eno0": "eth0", "eno1": "eth1"}

    assert refusals(world, make_node_restore(backup)) == [f"NRS-E-0004:{NODE}", f"NRS-E-0007:{NODE}"]
    assert refusals(world, make_node_restore(backup, nics=nics, off={NODE: "burnt"})) == []
    assert refusals(world, make_node_restore(backup, nics=nics | {"eno1": "eth0"}, off={NODE: "x"})) == [
        f"NRS-E-0007:{NODE}"
    ]


def test_node_restore_refuses_the_old_network_configuration_if_the_corosync_address_has_changed(
    world: RebuildWorld,
) -> None:
    old = host_files({"etc/network/interfaces": "auto eno0\niface eno0 inet static\n\taddress 10.77.0.2/24\n"})
    backup = make_backup(world, hosts={NODE: old})

    assert refusals(world, make_node_restore(backup)) == [f"NRS-E-0007:{NODE}"]
    assert "network" not in step_ids(planned(world, make_node_restore(backup, keep_network=True)))


def test_node_restore_refuses_a_backup_of_another_cluster_but_accepts_one_with_a_replaced_authkey(
    world: RebuildWorld,
) -> None:
    foreign, rekeyed = ClusterFingerprint("b" * 64, ("d" * 64,)), ClusterFingerprint("b" * 64, ("c" * 64,))

    assert refusals(world, make_node_restore(make_backup(world, fingerprint=foreign))) == [f"NRS-E-0002:{NODE}"]
    assert refusals(world, make_node_restore(make_backup(world, fingerprint=rekeyed))) == []


def test_node_restore_refuses_a_backup_with_redacted_values(world: RebuildWorld) -> None:
    backup = make_backup(world, {"user.cfg": "user:a@pve:1:0:::<redacted-1>"})

    assert refusals(world, make_node_restore(backup)) == [f"NRS-E-0006:{NODE}"]


def test_node_restore_refuses_a_host_with_another_name_unless_the_rename_is_accepted(world: RebuildWorld) -> None:
    world[NODE].hostname = "installer"
    world[NODE].overrides["restore-state"] = (0, "installer\n\n\n", "")

    assert refusals(world, make_node_restore(make_backup(world))) == [f"NRS-W-0008:{NODE}"]
    assert refusals(world, make_node_restore(make_backup(world)), "NRS-W-0008") == []


def test_node_restore_of_a_node_removed_from_the_cluster_restores_host_settings_but_does_not_join(
    world: RebuildWorld,
) -> None:
    procedure = make_node_restore(make_backup(world))
    world.standalone_nodes.add(NODE)

    assert refusals(world, procedure) == [f"NRS-W-0009:{NODE}"]
    assert step_ids(planned(world, procedure, "NRS-W-0009"))[-2:] == ["storage", "discard"]


def test_node_restore_never_restores_another_nodes_guest_and_a_deleted_guest_only_on_request(
    world: RebuildWorld,
) -> None:
    backup = make_backup(world)
    world.shared.confs.clear()
    world.vm(100, "pve01")

    assert planned(world, make_node_restore(backup)).premise.hold == ()
    premise = planned(world, make_node_restore(backup, guests=(100, 101))).premise
    assert (premise.added, premise.hold, [guest.vmid for guest in premise.guests]) == ((101,), (101,), [101])
    with pytest.raises(UsageError, match="does not have guest 999"):
        planned(world, make_node_restore(backup, guests=(999,)))


def test_node_restore_plan_names_the_guests_of_the_backup_that_it_does_not_restore(world: RebuildWorld) -> None:
    backup = make_backup(world)
    world.shared.confs.clear()
    world.vm(100, "pve01")

    findings = planned(world, make_node_restore(backup)).report.findings

    moved, deleted = (finding for finding in findings if finding.code == "NRS-I-0010")
    assert (moved.evidence, deleted.commands) == (("guest 100 is on pve01",), ("fab guest.backups 101",))


def test_node_restore_plan_reports_a_backup_without_the_host_files_of_the_node(world: RebuildWorld) -> None:
    def codes(**changes: object) -> list[str]:
        procedure = make_node_restore(make_backup(world, **changes))
        return [finding.code for finding in planned(world, procedure).report.findings]

    assert "NRS-I-0012" not in codes()
    assert "NRS-I-0012" in codes(hosts={})


@pytest.mark.parametrize(
    ("spoil", "options", "expected"),
    [
        (lambda world: None, {}, []),
        (lambda world: world.kill("pve03"), {}, ["NRS-E-0003:pve03"]),
        (lambda world: world.kill("pve03"), {"off": {"pve03": "burnt"}}, []),
        (lambda world: world.own.pop("pve03"), {"off": {"pve03": "burnt"}}, ["NRS-E-0003:pve03"]),
        (
            lambda world: setattr(world["pve03"], "unreachable", UnreachableReason.HOST_KEY_CHANGED),
            {"off": {"pve03": "burnt"}},
            ["NRS-E-0003:pve03"],
        ),
        (lambda world: setattr(world["pve03"], "corosync", "stopped"), {}, ["NRS-E-0003:pve03"]),
    ],
    ids=["fresh", "silent", "stated off", "has guests", "login fails", "member without corosync"],
)
def test_node_restore_rebuilds_the_database_only_if_all_other_members_are_reinstalled_or_off(
    world: RebuildWorld, spoil: Callable[[RebuildWorld], object], options: dict[str, object], expected: list[str]
) -> None:
    world.reinstall(*OTHERS)
    spoil(world)

    assert refusals(world, make_node_restore(make_backup(world), **options)) == expected


def test_secrets_missing_from_the_backup_are_a_risk_for_a_cluster_rebuild_but_not_for_a_rejoin(
    world: RebuildWorld,
) -> None:
    procedure = make_node_restore(make_backup(world, missing_secrets=("config.db", "etc/pve/priv/storage/pbs.enc")))
    assert refusals(world, procedure) == []

    world.reinstall(*OTHERS)
    (finding,) = planned(world, procedure).report.findings
    assert (finding.code, finding.evidence) == ("NRS-W-0005", ("the encryption keys of backup storages",))


def test_node_restore_refuses_an_empty_standalone_node_that_is_still_the_installation_in_the_backup(
    world: RebuildWorld,
) -> None:
    world.reinstall(*OTHERS)
    backup = make_backup(world, fingerprint=ClusterFingerprint("", (world[NODE].authority,)))
    backup = replace(backup, pve_files={"storage.cfg": b""})

    assert f"NRS-E-0001:{NODE}" in refusals(world, make_node_restore(backup))


def test_node_restore_is_refused_without_a_backup_or_with_a_changed_host_key(world: RebuildWorld) -> None:
    with pytest.raises(UsageError, match="a backup is required"):
        planned(world, RestoreNode(NODE))
    world[NODE].unreachable = UnreachableReason.HOST_KEY_CHANGED
    with pytest.raises(Refused, match="cannot restore pve02"):
        planned(world, make_node_restore(make_backup(world)))


def replicated(world: RebuildWorld, *nodes: str, written: str = "") -> None:
    world.job("101-0", "pve03", on=NODE, exists=False)
    world.pools.snapshot("vm-101-disk-0", "__replicate_101-0_1__", 600, *nodes)
    for node in nodes:
        world.pools.volume(node, "vm-101-disk-0", written=4096 * (node == written))


def moved_on(world: RebuildWorld) -> None:
    replicated(world, NODE, "pve03")
    world.pools.snapshot("vm-101-disk-0", "__replicate_101-0_2__", 60, "pve03")


def target_down(world: RebuildWorld) -> None:
    replicated(world, NODE, "pve03", written=NODE)
    world.kill("pve03")


def target_pool_not_imported(world: RebuildWorld) -> None:
    replicated(world, NODE, written=NODE)
    world["pve03"].overrides |= {"zfs-datasets": (0, "", ""), "zfs-snapshots": (0, "", "")}


def half_restored(world: RebuildWorld) -> None:
    world.pools.volume(NODE, "vm-101-disk-0")
    world.hold(101, by="guest.restore")


@pytest.mark.parametrize(
    ("arrange", "reason"),
    [
        (lambda world: None, "does not exist"),
        (lambda world: world.pools.volume(NODE, "vm-101-disk-0"), ""),
        (lambda world: replicated(world, NODE, "pve03", written=NODE), ""),
        (lambda world: replicated(world, NODE, written=NODE), ""),
        (lambda world: replicated(world, NODE), "no other copy is left"),
        (lambda world: replicated(world, NODE, "pve03", written="pve03"), "pve03 has data that it lacks"),
        (moved_on, "pve03 has data that it lacks"),
        (target_down, "cannot be compared"),
        (target_pool_not_imported, "ZFS pool rpool on pve03 is not imported"),
        (half_restored, "may be incomplete"),
    ],
)
def test_node_restore_releases_a_held_guest_only_if_its_disks_are_verified_or_the_risk_is_accepted(
    arrange: Callable[[RebuildWorld], object], reason: str
) -> None:
    world = RebuildWorld()
    world.hold(101)
    arrange(world)

    result = planned(world, RestoreNode(NODE))

    assert step_ids(result) == ([] if reason else ["verify/101", "owed/101", "release/101"])
    if reason:
        assert reason in result.report.findings[0].message
        assert step_ids(planned(world, RestoreNode(NODE), "NRS-W-0011:101")) == ["owed/101", "release/101"]


@pytest.mark.parametrize(("node", "expected"), [(NODE, ["GST-E-0048:101"]), ("pve03", [])])
def test_node_restore_refuses_to_release_a_guest_only_if_a_disk_import_runs_on_its_own_node(
    node: str, expected: list[str]
) -> None:
    world = RebuildWorld()
    world.hold(101)
    world.pools.volume(NODE, "vm-101-disk-0")
    add_import(world[node], 101)

    assert refusals(world, RestoreNode(NODE)) == expected


@pytest.mark.parametrize("is_mountpoint", [0, 1])
def test_node_restore_suspects_an_unmounted_storage_for_a_missing_disk_unless_is_mountpoint_is_set(
    is_mountpoint: int,
) -> None:
    world = RebuildWorld()
    world.hold(101)
    storage = f"dir: local-zfs\n\tpath /mnt/data\n\tis_mountpoint {is_mountpoint}\n"
    world[NODE].overrides["replication-storages"] = (0, storage, "")

    message = planned(world, RestoreNode(NODE)).report.findings[0].message

    assert message.endswith(f"does not exist on {NODE}" if is_mountpoint else "/mnt/data is not mounted")


def test_node_restore_matches_the_ports_of_a_bond_by_their_permanent_mac_addresses() -> None:
    ports = [
        {"ifname": f"nic{link}", "mtu": 1500, "operstate": "UP", "addr_info": [], "link_type": "ether"}
        | {"address": mac(2, 0), **({"permaddr": mac(2, link)} if link else {})}
        for link in (0, 1)
    ]

    network, problems = plan_network(host_files({}), ip_addr.read(json.dumps(ports)), {}, has_ovs=False)

    assert (network.nics, problems) == ({"eno0": "nic0", "eno1": "nic1"}, [])


def test_node_restore_does_not_require_an_infiniband_interface_of_the_old_network_configuration(
    world: RebuildWorld,
) -> None:
    text = f"{NETWORK}\nauto ib0\niface ib0 inet static\n\taddress 10.9.0.2/24\n"
    procedure = make_node_restore(make_backup(world, hosts={NODE: host_files({"etc/network/interfaces": text})}))

    assert refusals(world, procedure) == []
    assert "10.9.0.2/24" not in planned(world, procedure).premise.network.addresses


@pytest.mark.parametrize(
    ("cluster_files", "own_files", "packages"),
    [
        ({"sdn/controllers.cfg": "evpn: main\n"}, {}, "frr, frr-pythontools"),
        ({}, {"etc/frr/daemons": "bgpd=no\nfabricd=yes\n"}, "frr, frr-pythontools"),
        ({"sdn/zones.cfg": "simple: lan\n\tdhcp dnsmasq\n"}, {}, "dnsmasq"),
        ({"sdn/zones.cfg": "vlan: lan\n"}, {"etc/frr/daemons": "bgpd=no\n"}, ""),
    ],
)
def test_node_restore_plan_names_the_frr_and_dnsmasq_packages_that_must_be_installed_manually(
    world: RebuildWorld, cluster_files: dict[str, str], own_files: dict[str, str], packages: str
) -> None:
    plan = planned(world, make_node_restore(make_backup(world, cluster_files, hosts={NODE: host_files(own_files)})))

    assert any(f"install {packages} and reload" in line for line in plan.report.impact) is bool(packages)
    notes = advice_lines(plan)
    assert any(note.endswith(f"pvesh set /nodes/{NODE}/network") for note in notes) is bool(packages)
