"""Tests that cluster.status reports each fault as one finding, with correct node states and exit code."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pvefleet.core.errors import ExitCode, UnreachableReason
from pvefleet.core.report import LinkState
from pvefleet.features.status.report import NodeState, StatusReport
from pvefleet.features.status.reports import links_report, nodes_report, status_report
from pvefleet.model.guests.guest import GuestState
from tests.support.in_memory.world import World


def codes(report: StatusReport) -> list[tuple[str, str]]:
    return [(finding.code, finding.subject) for finding in report.findings]


def states(report: StatusReport) -> dict[str, NodeState]:
    return {row.name: row.state for row in report.nodes}


def test_status_reports_all_fields_and_no_findings_for_a_healthy_cluster() -> None:
    world = World(3)
    world.vm(100, "pve01", status="running")
    world.vm(101, "pve01")
    world.ct(110, "pve02", status="running")

    report = status_report(world.facts())

    assert report.findings == ()
    assert report.exit_code is ExitCode.OK
    assert (report.cluster, report.config_version, report.nodes_read, report.nodes_total) == ("lab", 3, 3, 3)
    assert (report.quorum.quorate, report.quorum.total, report.quorum.expected, report.quorum.needed) == (True, 3, 3, 2)
    assert report.quorum.seen_by == ("pve01", "pve02", "pve03")
    assert set(states(report).values()) == {NodeState.ONLINE}
    first = report.nodes[0]
    assert (first.nodeid, first.votes, first.version, first.uptime_seconds) == (1, 1, "9.2.11", 86400.52)
    assert [(address.link, address.address) for address in first.addresses] == [(0, "10.77.0.1"), (1, "10.78.0.1")]
    assert (first.vms, first.vms_running, first.containers, first.containers_running) == (2, 1, 0, 0)
    assert len(report.links) == 3 * 2 * 2
    assert {row.state for row in report.links} == {LinkState.CONNECTED}
    assert {row.mtu for row in report.links} == {1397}
    assert [(row.vmid, row.node, row.state) for row in report.guests] == [
        (100, "pve01", GuestState.RUNNING),
        (101, "pve01", GuestState.STOPPED),
        (110, "pve02", GuestState.RUNNING),
    ]


def test_a_dead_node_is_one_critical_finding_that_names_its_guests() -> None:
    world = World(3)
    world.vm(100, "pve02", status="running")
    world.kill("pve02")

    report = status_report(world.facts())

    assert codes(report) == [("NOD-E-0001", "pve02")]
    assert "guests on pve02: 100 (qemu)" in report.findings[0].evidence
    assert states(report)["pve02"] is NodeState.OFFLINE
    assert report.quorum.quorate is True
    assert report.exit_code is ExitCode.CRITICAL
    guest = report.guests[0]
    assert (guest.vmid, guest.node, guest.state) == (100, "pve02", GuestState.UNKNOWN)
    dead = next(row for row in report.nodes if row.name == "pve02")
    assert (dead.vms, dead.vms_running) == (1, None), "a guest in an unknown state is not counted as stopped"
    assert dead.version is None


def test_a_node_unreachable_over_ssh_but_seen_by_its_peers_is_only_a_warning() -> None:
    world = World(3)
    world["pve02"].unreachable = UnreachableReason.TIMEOUT

    report = status_report(world.facts())

    assert codes(report) == [("NOD-W-0002", "pve02")]
    assert states(report)["pve02"] is NodeState.UNREACHED
    assert report.exit_code is ExitCode.WARNING
    row = next(row for row in report.links if (row.source, row.target) == ("pve02", "pve01"))
    assert row.state is LinkState.UNKNOWN, "the links of pve02 were not read"


@pytest.mark.parametrize(
    ("reason", "address", "code"),
    [
        (UnreachableReason.REFUSED, "192.0.2.1:22", "NOD-E-0012"),
        (UnreachableReason.CLOSED, "[2001:db8::1]:22", "NOD-E-0012"),
        (UnreachableReason.NO_BANNER, "192.0.2.1:22", "NOD-E-0012"),
        (UnreachableReason.NO_SESSION, "127.0.0.1:2222", "NOD-E-0012"),
        (UnreachableReason.REFUSED, "127.0.0.1:2222", "NOD-E-0001"),
        (UnreachableReason.CLOSED, "[::1]:2222", "NOD-E-0001"),
        (UnreachableReason.NO_ROUTE, "192.0.2.1:22", "NOD-E-0001"),
        (UnreachableReason.TIMEOUT, "192.0.2.1:22", "NOD-E-0001"),
    ],
)
def test_a_node_that_answers_on_its_ssh_port_is_not_down_unless_the_port_is_forwarded(
    reason: UnreachableReason, address: str, code: str
) -> None:
    world = World(3)
    world.kill("pve02")
    world["pve02"].unreachable, world["pve02"].address = reason, address

    report = status_report(world.facts())

    assert codes(report) == [(code, "pve02")]
    assert ("down" in report.findings[0].message) is (code == "NOD-E-0001")


@pytest.mark.parametrize(
    ("reason", "code"),
    [
        (UnreachableReason.HOST_KEY_CHANGED, "NOD-E-0003"),
        (UnreachableReason.HOST_KEY_UNKNOWN, "NOD-W-0004"),
        (UnreachableReason.AUTH_REJECTED, "NOD-W-0005"),
        (UnreachableReason.AUTH_TIMEOUT, "NOD-W-0006"),
        (UnreachableReason.KEY_FILE, "NOD-W-0007"),
        (UnreachableReason.GATEWAY, "NOD-W-0008"),
    ],
)
def test_each_ssh_login_failure_reason_has_its_own_finding_code(reason: UnreachableReason, code: str) -> None:
    world = World(3)
    world["pve03"].unreachable = reason

    assert codes(status_report(world.facts())) == [(code, "pve03")]


def test_status_discards_facts_from_a_non_root_login_and_warns() -> None:
    world = World(3)
    world["pve01"].uid = 1000
    world["pve01"].corosync = "stopped"

    report = status_report(world.facts())

    assert codes(report) == [("NOD-W-0013", "pve01")]
    assert "the login on pve01 has UID 1000, but reading the cluster state requires root" in report.findings[0].evidence
    assert (states(report)["pve01"], report.nodes_read) == (NodeState.OFFLINE, 2)


def test_status_reports_lost_quorum_and_each_dead_node() -> None:
    world = World(3)
    world.kill("pve02")
    world.kill("pve03")

    report = status_report(world.facts())

    assert codes(report) == [("QUO-E-0001", "lab"), ("NOD-E-0001", "pve02"), ("NOD-E-0001", "pve03")]
    assert report.quorum.quorate is False
    assert report.nodes[0].writable is False
    assert report.nodes[0].state is NodeState.ONLINE


def test_a_split_cluster_is_one_finding_and_status_uses_the_quorate_partitions_view() -> None:
    world = World(3)
    world["pve03"].partition = 1

    report = status_report(world.facts())

    assert codes(report) == [("QUO-E-0002", "lab")]
    assert report.findings[0].evidence == (
        "quorate: pve01, pve02 (reported by pve01, pve02)",
        "not quorate: pve03 (reported by pve03)",
    )
    assert states(report) == {"pve01": NodeState.ONLINE, "pve02": NodeState.ONLINE, "pve03": NodeState.APART}
    assert report.quorum.quorate is True
    assert report.nodes[2].quorate is False


@pytest.mark.parametrize("corosync", ["running", "stopped"])
def test_a_node_that_has_just_booted_is_a_warning_instead_of_a_split_or_corosync_error(corosync: str) -> None:
    world = World(3)
    world["pve03"].partition, world["pve03"].corosync, world["pve03"].uptime = 1, corosync, 31.0

    report = status_report(world.facts())

    assert codes(report) == [("QUO-W-0005", "pve03")]
    assert report.findings[0].message == "pve03 booted 31 s ago and is not a cluster member yet"
    assert report.exit_code is ExitCode.WARNING

    world["pve03"].uptime = 600.0
    assert status_report(world.facts()).exit_code is ExitCode.CRITICAL


def test_status_reports_only_missing_quorum_when_all_nodes_have_just_booted() -> None:
    world = World(3)
    for part, node in enumerate(world.nodes.values()):
        node.partition, node.uptime = part, 31.0
    assert codes(status_report(world.facts())) == [("QUO-E-0001", "lab")]


def test_status_reports_the_leftover_directory_of_a_removed_node() -> None:
    world = World(3)
    world.removed_nodes.append("pve04")

    report = status_report(world.facts())
    assert [(finding.code, finding.subject, finding.commands) for finding in report.findings] == [
        ("CFG-W-0010", "pve04", ("fab cluster.remove pve04",))
    ]

    vmlist = world.answer("pve01", "vmlist")[1].replace(
        '"ids": {', '"ids": {"104": {"node": "pve04", "type": "qemu", "version": 1}'
    )
    for node in world.nodes.values():
        node.overrides["vmlist"] = (0, vmlist, "")
    (leftover,) = status_report(world.facts()).findings
    assert leftover.evidence == ("guest configurations in this directory: 104",)
    assert leftover.commands == ("fab cluster.remove pve04 --dead --plan",)


def test_stopped_corosync_on_a_reachable_node_is_one_finding() -> None:
    world = World(3)
    world["pve02"].corosync = "stopped"

    report = status_report(world.facts())

    assert codes(report) == [("COR-E-0001", "pve02")]
    assert states(report)["pve02"] is NodeState.NO_COROSYNC
    assert report.nodes_read == 3


def test_status_distinguishes_frozen_corosync_from_stopped_corosync() -> None:
    world = World(3)
    world["pve02"].corosync = "frozen"

    assert codes(status_report(world.facts())) == [("COR-E-0002", "pve02")]


@pytest.mark.parametrize(
    ("pmxcfs", "code"), [("stopped", "PMX-E-0001"), ("hung", "PMX-E-0002"), ("read-only", "PMX-W-0003")]
)
def test_a_stopped_hung_or_read_only_pmxcfs_is_one_finding(pmxcfs: str, code: str) -> None:
    world = World(3)
    world.vm(100, "pve02", status="running")
    world["pve02"].pmxcfs = pmxcfs

    report = status_report(world.facts())

    assert codes(report) == [(code, "pve02")]
    assert states(report)["pve02"] is NodeState.ONLINE
    if pmxcfs != "read-only":
        guest = next(row for row in report.guests if row.vmid == 100)
        assert guest.state is GuestState.RUNNING, "known from the other nodes' guest list, running by its process"
        node = next(row for row in report.nodes if row.name == "pve02")
        assert (node.vms, node.vms_running) == (1, 1)


def test_read_only_pmxcfs_is_not_reported_separately_when_quorum_is_lost() -> None:
    world = World(3)
    world.kill("pve02")
    world.kill("pve03")

    assert not [code for code, _ in codes(status_report(world.facts())) if code.startswith("PMX")]


def test_a_link_that_is_down_between_one_node_and_all_peers_is_reported_for_that_node() -> None:
    world = World(3)
    world.cut.add(("pve02", 1))

    report = status_report(world.facts())

    assert codes(report) == [("LNK-W-0001", "pve02/link1")]
    assert report.exit_code is ExitCode.WARNING
    down = {(row.source, row.target) for row in report.links if row.state is LinkState.DOWN}
    assert down == {("pve01", "pve02"), ("pve02", "pve01"), ("pve02", "pve03"), ("pve03", "pve02")}


def test_a_corosync_link_that_is_down_on_all_nodes_is_one_finding() -> None:
    world = World(3)
    world.cut |= {("pve01", 0), ("pve02", 0), ("pve03", 0)}

    assert codes(status_report(world.facts())) == [("LNK-W-0001", "link0")]


def test_corosync_links_to_a_dead_node_are_not_reported_separately() -> None:
    world = World(5)
    world.kill("pve05")

    assert codes(status_report(world.facts())) == [("NOD-E-0001", "pve05")]


def test_status_reports_differing_running_corosync_config_versions_despite_equal_files() -> None:
    world = World(3)
    world["pve03"].config_version = 2

    report = status_report(world.facts())

    assert codes(report) == [("CFG-E-0001", "lab")]
    assert report.findings[0].fix.endswith(" on pve03: corosync -t && corosync-cfgtool -R")
    assert report.config_version is None


def test_status_reports_differing_copies_of_corosync_conf() -> None:
    world = World(3)
    world["pve02"].record_version = 4

    assert ("CFG-W-0003", "pve02") in codes(status_report(world.facts()))


def test_a_member_that_hosts_toml_does_not_list_is_shown_as_not_seen() -> None:
    world = World(3)
    world.listed = ["pve01", "pve02"]

    report = status_report(world.facts())

    assert codes(report) == [("CFG-W-0005", "pve03")]
    assert states(report)["pve03"] is NodeState.NOT_SEEN


def test_a_node_that_belongs_to_another_cluster_is_a_critical_finding() -> None:
    world = World(3)
    facts = world.facts()
    world.name = "other"
    other = world.facts()
    from dataclasses import replace

    mixed = replace(facts, nodes=(*facts.nodes[:2], other.nodes[2]))

    assert ("CFG-E-0004", "pve03") in codes(status_report(mixed))


def test_a_node_with_an_unexpected_host_name_is_a_critical_finding() -> None:
    world = World(3)
    world["pve02"].hostname = "pve07"
    world.removed_nodes.append("pve07")

    assert codes(status_report(world.facts())) == [("NOD-E-0011", "pve02")], "the pve07 directory is not a leftover"


@pytest.mark.parametrize(
    ("host_name", "pve_name", "fix"),
    [
        ("pve01", "pve02", "Correct the address of pve02 in hosts.toml, which is the address of pve01."),
        ("pve02", "PVE02", 'Set pve_name = "pve02" for pve02 in hosts.toml, or correct its address.'),
        ("pvebox", "pve02", "hostnamectl set-hostname pve02"),
        ("pvebox", "box", "Correct the address of pve02 in hosts.toml. If the address is correct, set pve_name"),
    ],
)
def test_the_fix_for_a_host_name_mismatch_depends_on_the_nodes_corosync_nodelist(
    host_name: str, pve_name: str, fix: str
) -> None:
    world = World(3)
    world["pve02"].hostname = f"{host_name}.lab.test"
    facts = world.facts()
    nodes = tuple(replace(node, pve_name=pve_name) if node.name == "pve02" else node for node in facts.nodes)

    (mismatch,) = (
        finding for finding in status_report(replace(facts, nodes=nodes)).findings if finding.code == "NOD-E-0011"
    )

    assert fix in mismatch.fix


def test_status_reports_clock_skew_that_exceeds_the_measurement_uncertainty() -> None:
    world = World(3)
    world["pve02"].clock = 4.0

    assert codes(status_report(world.facts())) == [("CLK-W-0001", "pve02")]


def test_status_warns_about_different_proxmox_ve_versions() -> None:
    world = World(3)
    world["pve02"].version = "9.1.2"

    assert codes(status_report(world.facts())) == [("VER-W-0001", "lab")]


def test_status_warns_about_manually_lowered_expected_votes() -> None:
    world = World(3)
    world.kill("pve02")
    world.kill("pve03")
    world.expected = 1

    report = status_report(world.facts())

    assert ("QUO-W-0003", "lab") in codes(report)
    assert report.quorum.quorate is True


def test_status_exits_with_13_for_unparsable_output_and_reports_the_other_nodes() -> None:
    world = World(3)
    world["pve02"].overrides["quorum"] = (0, "Quorum-Informationen\n", "")

    report = status_report(world.facts())

    assert ("OUT-E-0001", "pve02") in codes(report)
    assert report.exit_code is ExitCode.NOT_UNDERSTOOD
    assert report.quorum.seen_by == ("pve01", "pve03")


def test_status_warns_about_a_fact_source_that_fails_on_a_node() -> None:
    world = World(3)
    world["pve02"].overrides["pveversion"] = (1, "", "boom")

    assert codes(status_report(world.facts())) == [("OUT-W-0002", "pve02")]


def test_status_reports_a_single_standalone_host_as_healthy() -> None:
    world = World(1)
    world["pve01"].corosync = "absent"

    report = status_report(world.facts())

    assert (report.findings, report.exit_code) == ((), ExitCode.OK)


def test_status_distinguishes_unclustered_nodes_from_stopped_corosync() -> None:
    world = World(3)
    for node in world.nodes.values():
        node.corosync = "absent"

    report = status_report(world.facts())

    assert codes(report) == [("CLU-W-0001", name) for name in world.nodes]
    assert set(states(report).values()) == {NodeState.NOT_CLUSTERED}
    assert report.quorum.quorate is None


def test_status_exits_with_11_and_shows_nothing_as_healthy_if_no_node_is_reachable() -> None:
    world = World(3)
    for name in world.nodes:
        world.kill(name)

    report = status_report(world.facts())

    assert report.exit_code is ExitCode.NO_NODE_READ
    assert [code for code, _ in codes(report)] == ["NOD-W-0010"] * 3
    assert report.quorum.quorate is None
    assert set(states(report).values()) == {NodeState.NOT_SEEN}


def test_status_run_on_one_node_marks_every_other_node_as_not_seen() -> None:
    world = World(3)
    world.vm(100, "pve02", status="running")
    world.kill("pve03")

    report = status_report(world.facts(here="pve01"))

    assert states(report) == {"pve01": NodeState.ONLINE, "pve02": NodeState.NOT_SEEN, "pve03": NodeState.NOT_SEEN}
    notes = {row.name: row.note for row in report.nodes}
    assert notes["pve02"] == "not queried from this node; in the corosync membership of pve01"
    assert notes["pve03"] == "not queried from this node; not in the corosync membership of pve01"
    assert report.here == "pve01"
    assert report.cluster == "lab"
    assert report.guests[0].state is GuestState.UNKNOWN
    assert {row.state for row in report.links if row.source != "pve01"} == {LinkState.UNKNOWN}
    assert ("LNK-W-0001", "pve03/link0") not in codes(report)


def test_a_link_failure_affects_the_links_report_but_not_the_nodes_report() -> None:
    world = World(3)
    world.cut.add(("pve02", 1))

    assert nodes_report(world.facts()).exit_code is ExitCode.OK
    links = links_report(world.facts())
    assert links.exit_code is ExitCode.WARNING
    assert links.node_names == ("pve01", "pve02", "pve03")


@pytest.mark.parametrize(
    ("sources", "path"),
    [(["conf-local"], "/etc/corosync/corosync.conf"), (["conf-local", "conf-cluster"], "/etc/pve/corosync.conf")],
)
def test_a_syntax_error_in_corosync_conf_names_the_file_to_repair(sources: list[str], path: str) -> None:
    world = World(3)
    world["pve02"].overrides |= dict.fromkeys(sources, (0, "totem {\n  version 2\n}\n", ""))

    report = status_report(world.facts())

    (finding,) = report.findings
    assert (finding.code, finding.message) == ("CFG-E-0007", f"{path} on pve02 has a syntax error")
    assert "line 2" in finding.evidence[0]
    assert report.exit_code is ExitCode.NOT_UNDERSTOOD
