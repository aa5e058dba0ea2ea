"""The findings and refusals that faults of real Ceph produce. The tests share one lab, and each repairs its fault."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from lab import ceph_faults, scenes
from lab.ceph_cluster import SAMPLE_OBJECTS
from lab.client import Lab
from lab.spec import CEPH_POOL
from tests.support.ceph_lab import TIMEOUT, lab_with_ceph
from tests.support.labs import run_on_all_nodes, will_be_replaced
from tests.support.waiting import poll_until
from tests.system.conftest import CommandResult, Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(TIMEOUT)]

_SECONDS = 120.0
_START_DAEMONS = "systemctl reset-failed && systemctl start ceph.target"


@pytest.fixture
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    """A healthy cluster with one OSD on each node. Stopped daemons are started again after the test."""
    cluster = lab_with_ceph(tmp_path_factory, osds=1)
    yield cluster
    if not will_be_replaced(cluster):
        run_on_all_nodes(cluster, "sh", "-c", _START_DAEMONS)
        ceph_faults.settle(cluster)


def check(lab: Lab, *expected: tuple[str, str]) -> CommandResult:
    """Wait until cluster.check reports exactly the *expected* codes and subjects for Ceph."""
    operator = Operator(lab.hosts_toml)
    result = poll_until(
        lambda: operator.fab("cluster.check", "--only", "CEP", "--json", seconds=_SECONDS),
        lambda result: result.findings == list(expected),
        _SECONDS,
    )
    assert result.findings == list(expected), result.out
    return result


def first_finding(result: CommandResult) -> dict[str, Any]:
    return dict(result.document["findings"][0])


def plan_reboot(lab: Lab, node: str) -> tuple[int, list[tuple[str, str]]]:
    """Return the exit code of the plan, and its findings about Ceph."""
    result = Operator(lab.hosts_toml).fab("node.reboot", node, "--plan", "--json", seconds=_SECONDS)
    return result.exit, [(code, subject) for code, subject in result.findings if code.startswith(("CEP", "DRN-W-0004"))]


def stop(lab: Lab, daemon: str, *nodes: str) -> None:
    for node in nodes:
        scenes.shell(lab, node, f"systemctl stop ceph-{daemon}.target")


def test_healthy_ceph_has_no_finding_and_allows_a_reboot(lab: Lab) -> None:
    assert check(lab).exit == 0
    assert plan_reboot(lab, "pve02") == (0, [])


def test_a_down_monitor_is_reported_and_blocks_the_reboot_of_another_node(lab: Lab) -> None:
    stop(lab, "mon", "pve03")

    assert check(lab, ("CEP-W-0007", "pve03")).exit == 4
    assert plan_reboot(lab, "pve02") == (3, [("CEP-E-0001", "pve02")])


def test_lost_monitor_quorum_is_critical_and_blocks_a_reboot(lab: Lab) -> None:
    ceph_faults.stop_monitors(lab)

    assert check(lab, ("CEP-E-0006", "lab")).exit == 5
    assert plan_reboot(lab, "pve01") == (3, [("DRN-W-0004", "pve01")])


def test_missing_ceph_manager_is_reported_and_the_suggested_command_starts_one(lab: Lab) -> None:
    stop(lab, "mgr", *lab.names)

    result = check(lab, ("CEP-W-0008", "lab"))

    assert result.exit == 4
    (command,) = first_finding(result)["commands"]
    scenes.shell(lab, "pve01", command)
    check(lab)


def test_an_unanswered_osd_query_does_not_hide_the_refusal_of_the_monitors(lab: Lab) -> None:
    stop(lab, "mgr", *lab.names)
    stop(lab, "mon", "pve03")
    check(lab, ("CEP-W-0007", "pve03"), ("CEP-W-0008", "lab"))

    assert plan_reboot(lab, "pve01") == (3, [("CEP-E-0001", "pve01")])


def test_inactive_placement_groups_are_critical_and_name_the_down_osds(lab: Lab) -> None:
    stop(lab, "osd", "pve02", "pve03")

    result = check(lab, ("CEP-E-0009", "lab"), ("CEP-W-0003", "1"), ("CEP-W-0003", "2"))

    assert result.exit == 5
    assert {"down on pve02: osd.1", "down on pve03: osd.2"} <= set(first_finding(result)["evidence"])


def test_a_damaged_placement_group_is_critical_and_blocks_a_reboot_at_plan_time(lab: Lab) -> None:
    ceph_faults.damage_replica(lab)

    assert check(lab, ("CEP-E-0010", "lab")).exit == 5
    assert plan_reboot(lab, "pve02") == (3, [("CEP-W-0014", "lab")])

    group = ceph_faults.query(lab, "osd", "map", CEPH_POOL, SAMPLE_OBJECTS[0])["pgid"]
    scenes.shell(lab, "pve01", f"ceph pg repair {group}")


def test_ceph_health_error_without_a_specific_finding_is_reported_as_critical(lab: Lab) -> None:
    scenes.shell(lab, "pve01", "ceph osd set-nearfull-ratio 0.96")

    result = check(lab, ("CEP-E-0011", "lab"))

    assert (result.exit, first_finding(result)["message"]) == (5, "Ceph reports HEALTH_ERR: OSD_OUT_OF_ORDER_FULL")
    scenes.shell(lab, "pve01", "ceph osd set-nearfull-ratio 0.85")


def test_cluster_check_reports_full_ceph_osds_as_critical(lab: Lab) -> None:
    ceph_faults.fill(lab)

    assert check(lab, ("CEP-E-0012", "lab"), ("CEP-W-0005", "lab")).exit == 5

    ceph_faults.free_space(lab)


def test_the_host_of_an_osd_with_an_empty_directory_comes_from_the_crush_tree(lab: Lab) -> None:
    ceph_faults.kill_disk(lab, "2", "boot")

    assert first_finding(check(lab, ("CEP-W-0003", "2")))["message"] == "osd.2 on pve03 is down"
    assert plan_reboot(lab, "pve01") == (3, [("CEP-E-0001", "pve01")])

    scenes.shell(lab, "pve03", "ceph osd out 2 && pveceph osd destroy 2")
    scenes.shell(lab, "pve03", "systemctl reset-failed ceph-osd@2 && pveceph osd create /dev/sdc")


def test_a_dead_node_is_one_finding_and_its_osd_survives_the_power_loss(lab: Lab) -> None:
    scenes.shell(lab, "pve01", f"echo marker | rados -p {CEPH_POOL} put marker -")
    scenes.power_off(lab, "pve03")

    operator = Operator(lab.hosts_toml)

    def ceph_findings() -> list[tuple[str, str]]:
        return [found for found in operator.fab("cluster.check", "--json").findings if found[0].startswith("CEP")]

    expected = [("CEP-W-0004", "pve03")]
    assert poll_until(ceph_findings, expected.__eq__, _SECONDS) == expected

    # With noup, the marker cannot come from the other replicas.
    scenes.shell(lab, "pve01", "ceph osd set noup")
    scenes.power_on(lab, "pve03")
    scenes.shell(lab, "pve03", "grep -q marker /var/lib/ceph/osd/ceph-2/*_head")
    scenes.shell(lab, "pve01", "ceph osd unset noup")
    lab.settle()
