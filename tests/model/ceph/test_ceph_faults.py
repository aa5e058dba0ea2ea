"""Tests for cluster.check and the plan of node.reboot against the recorded output of a real Ceph cluster."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding
from pvefleet.engine.acceptance import Accept
from pvefleet.facts.storage.ceph import CEPH, CEPH_STOP
from pvefleet.features.maintenance import ceph_steps
from pvefleet.features.maintenance.reboot_nodes import Reboot
from pvefleet.features.status.check import check_report
from pvefleet.model.ceph import health as ceph_health
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.recorded_ceph import (
    degraded_with_all_osds_up,
    edit_recording,
    with_other_error,
    without_quorum,
    world_from_recording,
)
from tests.support.scenarios.drain import plan


def ceph_findings(world: World) -> tuple[Finding, ...]:
    findings = check_report(world.facts(CEPH), only=["CEP"]).findings
    return tuple(finding for finding in findings if not finding.code.startswith("NOD"))


def codes(world: World) -> list[str]:
    return [finding.code for finding in ceph_findings(world)]


@pytest.mark.parametrize(
    ("state", "expected"),
    [
        ("healthy", []),
        ("scrubbing", []),
        ("scrub-overdue", []),
        ("size2-min1", []),
        ("mon-down", ["CEP-W-0007"]),
        ("mgr-down", ["CEP-W-0008"]),
        ("mgr-and-mon-down", ["CEP-W-0007", "CEP-W-0008"]),
        ("mgr-down-osd-down", ["CEP-W-0003", "CEP-W-0008"]),
        ("osd-down", ["CEP-W-0003"]),
        ("osd-down-out", ["CEP-W-0003"]),
        ("host-dead", ["CEP-W-0004"]),
        ("size1-osd-lost", ["CEP-E-0009", "CEP-W-0003"]),
        ("inconsistent", ["CEP-E-0010"]),
        ("nearfull", ["CEP-W-0005"]),
        ("full", ["CEP-E-0012", "CEP-W-0005"]),
    ],
)
def test_cluster_check_reports_the_expected_findings_for_each_recorded_ceph_state(
    state: str, expected: list[str]
) -> None:
    assert sorted(codes(world_from_recording(state))) == expected


def test_unresponsive_ceph_monitors_are_reported_as_one_critical_finding() -> None:
    report = check_report(without_quorum().facts(CEPH), only=["CEP"])

    assert [finding.code for finding in report.findings] == ["CEP-E-0006"]
    assert report.exit_code is ExitCode.CRITICAL


def test_osds_without_any_readable_monitor_are_not_reported_as_healthy() -> None:
    world = world_from_recording("healthy")
    for osd, node in enumerate(world.nodes.values()):
        node.overrides["ceph-daemons"] = (0, f"osd {osd}\n", "")

    assert codes(world) == ["CEP-W-0016"]


def test_unrecognized_ceph_health_error_is_reported_unless_it_is_muted() -> None:
    (finding,) = ceph_findings(with_other_error())

    assert (finding.code, finding.message) == ("CEP-E-0011", "Ceph reports HEALTH_ERR: MON_DISK_CRIT")
    assert codes(edit_recording(with_other_error(), "ceph-status", '"muted":false', '"muted":true')) == []


def test_insecure_cephx_keys_get_the_rotation_as_their_fix() -> None:
    (finding,) = ceph_findings(
        edit_recording(with_other_error(), "ceph-status", "MON_DISK_CRIT", "AUTH_INSECURE_SERVICE_KEY_TYPE")
    )

    assert finding.fix.endswith("pve-cephx-rotate-service-keys --rotate-cluster-keys")


def test_missing_replicas_are_reported_although_all_osds_are_up() -> None:
    assert codes(degraded_with_all_osds_up()) == ["CEP-W-0013"]


def test_osd_that_was_dead_at_boot_is_located_through_the_crush_map() -> None:
    world = world_from_recording("osd-down")
    world["pve03"].overrides["ceph-daemons"] = (0, "mon pve03\n", "")

    assert [finding.message for finding in ceph_findings(world)] == ["osd.2 on pve03 is down"]


def test_ceph_monitor_and_osds_of_a_dead_node_are_reported_in_one_finding() -> None:
    (finding,) = ceph_findings(world_from_recording("host-dead"))

    assert finding.subject == "pve03"
    assert finding.evidence[0] == "only 2 of 3 Ceph monitors are in quorum"


def test_fix_for_a_down_ceph_monitor_names_its_systemd_unit() -> None:
    (finding,) = ceph_findings(world_from_recording("mon-down"))

    assert (finding.subject, finding.commands) == ("pve03", ("journalctl -b -n 30 -u ceph-mon@pve03",))


def test_inactive_placement_group_finding_names_the_down_osd_and_does_not_advise_destroying_it() -> None:
    inactive, osd = ceph_findings(world_from_recording("size1-osd-lost"))

    assert "down on pve03: osd.2" in inactive.evidence
    assert inactive.commands == osd.commands == ("fab runbook.show ceph-inactive-pgs",)


def test_dead_ceph_node_is_still_reported_while_placement_groups_are_inactive() -> None:
    world = world_from_recording("size1-osd-lost")
    world.kill("pve03")

    assert [(finding.code, "ceph-inactive-pgs" in finding.fix) for finding in ceph_findings(world)] == [
        ("CEP-E-0009", True),
        ("CEP-W-0004", True),
    ]


@pytest.mark.parametrize("state", ["mgr-down", "mgr-down-osd-down"])
def test_placement_groups_are_not_clean_without_a_manager(state: str) -> None:
    assert "no active manager" in ceph_health.all_pgs_clean(world_from_recording(state).facts(CEPH)).why


@pytest.mark.parametrize(
    ("state", "nodes", "obstacle"),
    [
        ("healthy", ["pve01", "pve02"], ""),
        ("scrub-overdue", ["pve01"], ""),
        ("scrubbing", ["pve01"], ""),
        ("inconsistent", ["pve01"], "active+clean+inconsistent"),
        ("mgr-down", ["pve01"], "no active manager"),
        ("full", ["pve01"], "a full OSD"),
        ("osd-down", ["pve03", "pve01"], ""),
        ("osd-down", ["pve01", "pve03"], "active+undersized+degraded"),
        ("mon-down", ["pve03"], ""),
        ("mon-down", ["pve01"], "only 2 of 3"),
    ],
)
def test_ceph_fault_blocks_a_reboot_unless_rebooting_the_first_node_can_repair_it(
    state: str, nodes: list[str], obstacle: str
) -> None:
    findings = list(
        ceph_steps.recovery_findings(world_from_recording(state).facts(*ceph_steps.RECOVERY_READS, CEPH_STOP), nodes)
    )

    assert [obstacle in finding.evidence[0] for finding in findings] == ([True] if obstacle else [])


def test_ceph_norecover_flag_blocks_a_node_reboot() -> None:
    world = edit_recording(world_from_recording("healthy"), "ceph-osds", '"flags":"', '"flags":"norecover,')

    (finding,) = ceph_steps.recovery_findings(world.facts(*ceph_steps.RECOVERY_READS, CEPH_STOP), ["pve01"])

    assert finding.evidence == ("the Ceph norecover flag is set",)


def test_reboot_is_refused_with_a_damaged_placement_group_until_the_risk_is_accepted(tmp_path: Path) -> None:
    stage = Stage(tmp_path, world_from_recording("inconsistent"))

    (refusal,) = plan(stage, Reboot(("pve02",))).refusals
    code, _, subject = refusal.partition(":")

    assert code == "CEP-W-0014"
    assert plan(stage, Reboot(("pve02",)), Accept(code, subject, "the repair is running")).refusals == ()


def test_reboot_plan_reports_lost_ceph_monitor_quorum_instead_of_each_timeout(tmp_path: Path) -> None:
    world = without_quorum()
    for node in world.nodes.values():
        node.overrides |= dict.fromkeys(("ceph-stop-osds", "ceph-stop-monitors"), (124, "", ""))

    planned = plan(Stage(tmp_path, world), Reboot(("pve02",)))

    (finding,) = (finding for finding in planned.findings if finding.code.startswith(("OUT", "DRN-W-0004")))
    assert "the state of Ceph is unknown: ceph status timed out" in finding.evidence[0]
    assert planned.refusals == ("DRN-W-0004:pve02",)


def test_reboot_plan_warns_about_a_ceph_pool_that_would_run_on_one_replica(tmp_path: Path) -> None:
    planned = plan(Stage(tmp_path, world_from_recording("size2-min1")), Reboot(("pve02",)))

    assert [finding.subject for finding in planned.findings if finding.code == "CEP-W-0015"] == ["two"]
    assert planned.refusals == ()
