"""Tests for ha.status: the labels, findings and exit code for each state of HA."""

from __future__ import annotations

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.facts.pve.ha import HA
from pvefleet.features.ha.checks import ha_findings, ha_groups_report, ha_report, ha_rules_report, ha_summary
from pvefleet.features.ha.report import HaState, Maintenance, ManagerState
from tests.support.ha_reports import codes_and_subjects, finding_with_code, make_ha_world, node_row, service_states
from tests.support.in_memory.world import World


def test_ha_status_of_a_healthy_cluster_has_every_value_and_no_finding() -> None:
    world = make_ha_world()
    world.add("vm:102", "pve02", wanted="stopped", state="stopped", running=False, max_restart=3)

    report = ha_report(world.ha_facts())

    assert report.findings == ()
    assert report.exit_code is ExitCode.OK
    assert (report.summary.state, report.summary.services) == (HaState.ARMED, 3)
    assert [(entry.state, entry.count) for entry in report.summary.states] == [("started", 2), ("stopped", 1)]
    assert (report.manager.node, report.manager.state) == ("pve01", ManagerState.ACTIVE)
    assert report.manager.age_seconds == pytest.approx(4, abs=1)
    assert (report.manager.shutdown_policy, report.manager.scheduling) == ("conditional", "basic")
    assert report.manager.commands_waiting == 0
    assert service_states(report) == {"vm:100": "started", "ct:101": "started", "vm:102": "stopped"}
    first = next(row for row in report.services if row.sid == "vm:102")
    assert (first.node, first.requested, first.max_restart, first.max_relocate) == ("pve02", "stopped", 3, 1)
    assert first.verdict is None
    assert [(row.name, row.state, row.agent, row.watchdog_armed) for row in report.nodes] == [
        ("pve01", "online", "active", True),
        ("pve02", "online", "active", True),
        ("pve03", "online", "idle", False),
    ]
    assert [(row.services, row.active) for row in report.nodes] == [(1, 1), (2, 1), (0, 0)]
    assert report.nodes[0].agent_age_seconds == pytest.approx(3, abs=1)
    assert report.nodes[0].watchdog_driver == "Software Watchdog"
    assert (report.last_failover, report.failovers_seen) == (None, ("pve01", "pve02", "pve03"))


def test_ha_status_has_no_finding_when_ha_was_never_used() -> None:
    report = ha_report(World(3).ha_facts())

    assert report.findings == ()
    assert (report.summary.state, report.manager.state) == (HaState.NEVER_USED, ManagerState.NONE)
    assert report.services == ()


def test_ha_without_resources_is_idle_and_its_stale_crm_status_is_no_finding() -> None:
    world = make_ha_world()
    world.ha.resources = ""
    world.ha.manager["service_status"] = {}
    world.ha.manager_age = 5000
    world.armed = set()

    report = ha_report(world.ha_facts())

    assert report.findings == ()
    assert (report.summary.state, report.manager.state) == (HaState.IDLE, ManagerState.IDLE)


def test_ha_status_labels_resource_states_as_ha_manager_status_does() -> None:
    world = World(3)
    world.add("vm:100", "pve01", running=False)
    world.add("vm:101", "pve01", wanted="stopped")
    world.add("vm:102", "pve01", state="stopped", wanted="started", running=False)
    world.add("vm:103", "pve01", state="stopped", wanted="disabled", running=False)
    world.add("vm:104", "pve01", state="error", wanted="disabled")
    world.add("vm:105", "pve01", state=None)
    world.add("vm:106", "pve01", wanted="")
    world.add("vm:107", "pve01", state=None, wanted="ignored")
    world.add("vm:108", "pve01", state="request_start_balance")
    world.add("vm:109", "pve01", wanted="enabled")

    assert service_states(ha_report(world.ha_facts())) == {
        "vm:100": "starting",
        "vm:101": "stopping",
        "vm:102": "starting",
        "vm:103": "disabled",
        "vm:104": "clearing error flag",
        "vm:105": "queued",
        "vm:106": "deleting",
        "vm:107": "ignored",
        "vm:108": "request_start_balance",
        "vm:109": "started",
    }


def test_a_dead_node_that_awaits_fencing_is_reported_without_a_separate_lrm_finding() -> None:
    world = make_ha_world()
    world.ha.manager["service_status"]["ct:101"] |= {"state": "fence"}
    world.die("pve02", seconds=70, state="fence")

    report = ha_report(world.ha_facts())

    assert codes_and_subjects(report) == [("NOD-E-0001", "pve02"), ("HAV-W-0012", "pve02")]
    assert finding_with_code(report, "HAV-W-0012").evidence == ("ct:101",)
    row = node_row(report, "pve02")
    assert (row.state, row.agent, row.watchdog_armed) == ("fence", "silent", None)
    assert row.agent_age_seconds == pytest.approx(70, abs=1)


def test_fencing_that_takes_too_long_is_critical() -> None:
    world = make_ha_world()
    world.ha.manager["service_status"]["ct:101"] |= {"state": "fence"}
    world.die("pve02", seconds=300, state="fence")

    assert ("HAV-E-0005", "pve02") in codes_and_subjects(ha_report(world.ha_facts()))


def test_the_finding_for_a_guest_in_recovery_names_the_nodes_that_its_rule_allows() -> None:
    world = make_ha_world()
    world.add("vm:200", "pve02", state="recovery")
    world.node_affinity("license", "vm:200", "pve02", strict=True)
    world.die("pve02", seconds=200)
    world.ha.manager["service_status"].pop("ct:101")

    report = ha_report(world.ha_facts())

    assert finding_with_code(report, "HAV-E-0004").evidence == ("node-affinity license: pve02 (not available)",)
    assert ("HAV-W-0020", "license") in codes_and_subjects(report)


def test_a_strict_ha_rule_without_an_available_node_is_reported_before_any_failure() -> None:
    world = make_ha_world()
    world.node_affinity("license", "vm:100", "pve03", strict=True, more="")
    world.add("vm:300", "pve03")
    world.maintenance("pve03", drained=False)

    report = ha_report(world.ha_facts())

    assert ("HAV-W-0020", "license") in codes_and_subjects(report)


def test_the_ha_error_finding_shows_the_lrm_exit_code_and_the_actual_node_of_the_guest() -> None:
    world = make_ha_world()
    world.add("vm:200", "pve01", state="error", on="pve03", service={"failed_nodes": ["pve02"]})
    world.ha.lrm_statuses["pve01"]["results"] = {"uid200": {"sid": "vm:200", "state": "started", "exit_code": 3}}

    report = ha_report(world.ha_facts())

    assert finding_with_code(report, "HAV-E-0003").evidence == (
        "last LRM result: exit code 3",
        "the start failed on pve02",
        "the guest's configuration file is on pve03",
    )


def test_the_ha_error_finding_lists_each_failed_node_once_and_omits_exit_code_0() -> None:
    world = make_ha_world()
    world.add("vm:200", "pve01", state="error", service={"failed_nodes": ["pve01", "pve01"]})
    world.ha.lrm_statuses["pve01"]["results"] = {"uid200": {"sid": "vm:200", "state": "error", "exit_code": 0}}

    assert finding_with_code(ha_report(world.ha_facts()), "HAV-E-0003").evidence == ("the start failed on pve01",)


def test_a_vm_resource_whose_vmid_belongs_to_a_container_is_reported_as_not_found() -> None:
    world = make_ha_world()
    world.add("vm:200", "pve01", exists=False)
    world.ct(200, "pve01", status="running")

    report = ha_report(world.ha_facts())

    assert (
        finding_with_code(report, "HAV-W-0014").message
        == "vm:200 is configured as an HA resource, but guest 200 is a container"
    )
    assert service_states(report)["vm:200"] == "not found"


@pytest.mark.parametrize(
    ("drained", "left", "state"),
    [(True, False, Maintenance.DRAINED), (False, False, Maintenance.DRAINING), (True, True, Maintenance.DRAINING)],
)
def test_a_node_is_drained_when_no_guest_is_left_and_the_watchdog_is_closed(
    drained: bool, left: bool, state: Maintenance
) -> None:
    world = make_ha_world()
    if left:
        world.add("vm:300", "pve03")
    world.maintenance("pve03", drained=drained)
    if not drained:
        world.armed.add("pve03")

    assert node_row(ha_report(world.ha_facts()), "pve03").maintenance is state


def test_a_node_in_maintenance_is_not_shown_as_drained_if_its_watchdog_cannot_be_read() -> None:
    world = make_ha_world()
    world.maintenance("pve03")
    world["pve03"].overrides["ha-watchdog"] = (124, "", "")

    report = ha_report(world.ha_facts())

    assert node_row(report, "pve03").maintenance is Maintenance.DRAINING
    assert node_row(report, "pve03").watchdog_armed is None
    assert ("OUT-W-0002", "pve03") in codes_and_subjects(report)


def test_maintenance_mode_is_shown_as_requested_until_the_lrm_has_entered_it() -> None:
    world = make_ha_world()
    world.ha.manager["node_request"] = {"pve03": {"maintenance": 1}}

    assert node_row(ha_report(world.ha_facts()), "pve03").maintenance is Maintenance.REQUESTED


def test_a_node_powered_off_in_maintenance_is_reported_with_an_unresponsive_lrm() -> None:
    world = make_ha_world()
    world.maintenance("pve03")
    world.die("pve03", state="maintenance")

    report = ha_report(world.ha_facts())

    assert codes_and_subjects(report) == [("NOD-E-0001", "pve03"), ("HAV-W-0009", "pve03")]
    assert (
        finding_with_code(report, "HAV-W-0009").message == "pve03 is in maintenance mode, and its LRM is unresponsive"
    )


def test_an_armed_watchdog_on_a_node_without_quorum_is_critical() -> None:
    world = make_ha_world()
    world["pve02"].partition = 1

    report = ha_report(world.ha_facts())

    assert codes_and_subjects(report)[:2] == [("QUO-E-0002", "lab"), ("HAV-E-0006", "pve02")]
    assert ("HAV-E-0002", "pve02") not in codes_and_subjects(report)


def test_an_unresponsive_corosync_is_not_reported_as_an_armed_watchdog_without_quorum() -> None:
    world = make_ha_world()
    world["pve02"].corosync = "frozen"

    finding_codes = codes_and_subjects(ha_report(world.ha_facts()))

    assert ("COR-E-0002", "pve02") in finding_codes
    assert ("HAV-E-0006", "pve02") not in finding_codes


def test_an_armed_watchdog_on_a_node_with_corosync_stopped_is_critical() -> None:
    world = make_ha_world()
    world["pve02"].corosync = "stopped"

    assert ("HAV-E-0006", "pve02") in codes_and_subjects(ha_report(world.ha_facts()))


def test_without_quorum_ha_status_shows_the_resources_and_does_not_report_the_stale_crm() -> None:
    world = make_ha_world()
    world.armed = set()
    world.die("pve02")
    world.die("pve03")
    world.ha.manager_age = 300
    world.ha.lrm_ages["pve01"] = 300

    report = ha_report(world.ha_facts())

    assert not [code for code, _ in codes_and_subjects(report) if code.startswith("HAV")]
    assert report.exit_code is ExitCode.CRITICAL
    assert report.manager.state is ManagerState.SILENT
    assert service_states(report) == {"vm:100": "started", "ct:101": "started"}


def test_ha_status_reads_from_the_quorate_partition_and_reports_a_stale_ha_file() -> None:
    world = make_ha_world()
    stale = world.copy("pve01")
    stale.resources = "vm: 100\n\tstate started\n\n"
    world["pve01"].partition = 1
    world.armed.discard("pve01")

    report = ha_report(world.ha_facts())

    assert report.manager.seen_by == "pve02"
    assert len(report.services) == 2
    assert finding_with_code(report, "HAV-W-0029").evidence == ("/etc/pve/ha/resources.cfg",)


def test_ha_status_reads_the_ha_files_from_another_node_when_pmxcfs_hangs() -> None:
    world = make_ha_world()
    world["pve01"].pmxcfs = "hung"

    report = ha_report(world.ha_facts())

    assert codes_and_subjects(report) == [("PMX-E-0002", "pve01")]
    assert report.manager.seen_by == "pve02"
    assert node_row(report, "pve01").watchdog_armed is True
    assert node_row(report, "pve01").agent == "active", "the LRM status is read on another node"


def test_the_age_of_an_lrm_status_is_measured_with_the_clock_of_its_own_node() -> None:
    world = make_ha_world()
    world["pve02"].clock = -600.0

    report = ha_report(world.ha_facts())

    assert codes_and_subjects(report) == [("CLK-W-0001", "pve02")]
    assert node_row(report, "pve02").agent_age_seconds == pytest.approx(3, abs=1)


def test_ha_status_is_unknown_and_critical_when_pmxcfs_is_stopped_on_every_node() -> None:
    world = make_ha_world()
    for cluster_node in world.nodes.values():
        cluster_node.pmxcfs = "stopped"

    report = ha_report(world.ha_facts())

    assert (report.summary.state, report.manager.state) == (HaState.UNKNOWN, ManagerState.UNKNOWN)
    assert report.summary.services is None
    assert {row.agent for row in report.nodes} == {None}
    assert {row.maintenance for row in report.nodes} == {None}
    assert report.exit_code is ExitCode.CRITICAL


def test_ha_status_exits_with_11_when_no_node_is_reachable() -> None:
    world = make_ha_world()
    for name in world.nodes:
        world.kill(name)

    report = ha_report(world.ha_facts())

    assert report.exit_code is ExitCode.NO_NODE_READ
    assert report.summary.state is HaState.UNKNOWN


def test_ha_status_exits_with_13_and_one_finding_for_an_unparsable_resources_cfg() -> None:
    world = make_ha_world()
    world.ha.resources = "vm 100\n"

    report = ha_report(world.ha_facts())

    assert codes_and_subjects(report) == [("OUT-E-0001", "pve01")]
    assert report.exit_code is ExitCode.NOT_UNDERSTOOD
    assert (report.summary.services, service_states(report)) == (None, {"vm:100": "?", "ct:101": "?"})


def test_the_last_failover_is_the_newest_recovery_in_the_journals_of_all_nodes() -> None:
    world = make_ha_world()
    line = "{at} pve0{n} pve-ha-crm[9]: recover service 'vm:{vmid}' from fenced node 'pve02' to node 'pve03'\n"
    world.journal["pve01"] = line.format(at="1794000000.100000", n=1, vmid=100)
    world.journal["pve03"] = line.format(at="1794990000.900000", n=3, vmid=104)

    last = ha_report(world.ha_facts()).last_failover

    assert last is not None
    assert (last.at, last.sid, last.source, last.target) == ("2026-11-18T08:20:00Z", "vm:104", "pve02", "pve03")


def test_ha_status_from_a_single_node_leaves_the_watchdogs_of_other_nodes_unknown() -> None:
    report = ha_report(make_ha_world().ha_facts(here="pve01"))

    assert report.here == "pve01"
    assert codes_and_subjects(report) == []
    assert (node_row(report, "pve02").watchdog_armed, node_row(report, "pve02").agent) == (None, "active")


def test_the_ha_summary_and_findings_for_cluster_reports_cover_errors_and_violated_rules() -> None:
    world = make_ha_world()
    world.add("vm:200", "pve03", state="error")
    world.node_affinity("rule", "vm:100", "pve03", strict=True)
    world.kill("pve02")
    facts = world.facts(HA)

    line = ha_summary(facts)

    assert (line.state, line.manager, line.services, line.violated) == (HaState.ARMED, "pve01", 3, 1)
    assert [ha_finding.code for ha_finding in ha_findings(facts)] == ["HAV-E-0003", "HAV-W-0016"]


def test_ha_rules_and_ha_groups_report_only_their_own_findings_and_resources() -> None:
    world = make_ha_world()
    world.add("vm:200", "pve01", state="error", group="g")
    world.group("g", "pve01")
    world.node_affinity("rule", "vm:100", "pve03", strict=True)
    facts = world.facts(HA)

    rules, groups = ha_rules_report(facts), ha_groups_report(facts)

    assert [ha_finding.code for ha_finding in rules.findings] == ["HAV-W-0016", "HAV-W-0021"]
    assert [row.sid for row in rules.services] == ["vm:100"]
    assert [ha_finding.code for ha_finding in groups.findings] == ["HAV-W-0021"]
    assert [row.sid for row in groups.services] == ["vm:200"]
    assert groups.migrated is False


@pytest.mark.parametrize(("version", "migrated"), [("8.4.1", False), ("9.2.11", True)])
def test_ha_groups_count_as_migrated_to_rules_on_version_9_but_not_on_version_8(version: str, migrated: bool) -> None:
    world = World(3)
    for cluster_node in world.nodes.values():
        cluster_node.version = version

    assert ha_groups_report(world.facts(HA)).migrated is migrated
