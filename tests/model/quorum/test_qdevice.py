"""Tests for the QDevice in cluster.status: which nodes are connected, whether it votes, and why it does not."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.core.report import QdeviceNode, QdeviceRow
from pvefleet.features.status.report import StatusReport
from pvefleet.features.status.reports import status_report
from pvefleet.model.quorum.expected_votes import configured_votes
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World

FIXTURES = Path(__file__).resolve().parents[2] / "fixtures"


def make_world(count: int = 2, device: QDeviceModel | None = None) -> World:
    world = World(count)
    world.device = device or QDeviceModel()
    return world


def codes(report: StatusReport) -> list[tuple[str, str]]:
    return [(finding.code, finding.subject) for finding in report.findings]


def test_status_shows_a_connected_qdevice_without_findings() -> None:
    report = status_report(make_world().facts())

    assert codes(report) == []
    assert report.qdevice == QdeviceRow("192.0.2.100:5403", "ffsplit", 1, 1, ("pve01", "pve02"), ())
    assert (report.quorum.total, report.quorum.expected, report.quorum.qdevice_votes) == (3, 3, 1)


def test_status_has_no_qdevice_row_if_no_qdevice_is_configured() -> None:
    assert status_report(World(3).facts()).qdevice is None


def test_qdevice_with_the_lms_algorithm_has_one_vote_fewer_than_the_node_count() -> None:
    report = status_report(make_world(3, QDeviceModel("lms", 2)).facts())

    assert codes(report) == []
    assert report.qdevice is not None
    assert (report.qdevice.votes, report.qdevice.votes_cast) == (2, 2)
    assert configured_votes(make_world(3, QDeviceModel("lms", 2)).facts()) == 5


@pytest.mark.parametrize("state", ["Connecting", "Connect failed"])
def test_status_reports_a_node_that_is_not_connected_to_the_qnetd_server(state: str) -> None:
    report = status_report(make_world(2, QDeviceModel(states={"pve02": state})).facts())

    assert codes(report) == [("QDV-W-0001", "pve02")]
    assert report.findings[0].evidence == (f"state: {state}",)
    assert report.qdevice is not None
    assert report.qdevice.connected == ("pve01",)
    assert report.qdevice.others == (QdeviceNode("pve02", state),)


def test_qnetd_server_that_no_node_reaches_is_reported_as_one_finding() -> None:
    report = status_report(
        make_world(2, QDeviceModel(states={"pve01": "Connect failed", "pve02": "Connect failed"})).facts()
    )

    assert codes(report) == [("QDV-W-0001", "lab")]
    assert report.findings[0].message == (
        "no node is connected to the QNetd server 192.0.2.100:5403, which is unreachable or rejects them"
    )
    assert report.qdevice is not None
    assert report.qdevice.votes_cast == 0


def test_fix_for_an_unreachable_qnetd_server_also_covers_lost_certificates() -> None:
    report = status_report(
        make_world(2, QDeviceModel(states={"pve01": "Connect failed", "pve02": "Connect failed"})).facts()
    )

    *_, create, remove, setup = report.findings[0].advice
    assert (create.node, create.command.split()[0]) == ("192.0.2.100", "dpkg-reconfigure")
    assert remove.arguments == ("cluster.qdevice-remove",)
    assert setup.arguments == ("cluster.qdevice-setup", "192.0.2.100", "--install")
    assert all(step.condition for step in (create, remove, setup))


def test_status_distinguishes_a_stopped_qdevice_daemon_from_a_disconnected_one() -> None:
    report = status_report(make_world(2, QDeviceModel(states={"pve02": "stopped"})).facts())

    assert codes(report) == [("QDV-W-0002", "pve02")]
    assert "Can't connect to QDevice socket" in report.findings[0].evidence[0]


def test_missing_qdevice_package_gets_the_same_finding_as_a_stopped_daemon() -> None:
    broken = make_world()
    broken["pve02"].overrides["qdevice"] = (127, "", "/bin/sh: 1: corosync-qdevice-tool: not found")

    assert codes(status_report(broken.facts())) == [("QDV-W-0002", "pve02")]


def test_status_reports_a_connected_qdevice_that_casts_no_vote() -> None:
    report = status_report(make_world(2, QDeviceModel(voteless={"pve01", "pve02"})).facts())

    assert codes(report) == [("QDV-W-0003", "pve01"), ("QDV-W-0003", "pve02")]


def test_stopped_corosync_is_reported_without_an_additional_qdevice_finding() -> None:
    broken = make_world(3, QDeviceModel("lms", 2))
    broken["pve02"].corosync = "stopped"
    broken["pve02"].overrides["qdevice"] = (3, "", "Can't connect to QDevice socket")

    assert codes(status_report(broken.facts())) == [("COR-E-0001", "pve02")]


def test_status_reports_a_timeout_or_unparsable_output_of_the_qdevice_tool() -> None:
    for answer, code in (((124, "", ""), "OUT-W-0002"), ((0, "QDevice-Informationen\n", ""), "OUT-E-0001")):
        broken = make_world()
        broken["pve01"].overrides["qdevice"] = answer
        assert codes(status_report(broken.facts())) == [(code, "pve01")]


def read_capture(case: str) -> str:
    return next(FIXTURES.rglob(f"{case}.out")).read_text()


def status_from_captures(
    quorum: str, qdevice: str, count: int, device: QDeviceModel, *, exit_: int = 0
) -> StatusReport:
    """Return the status of a cluster whose first node returns output that was captured on a real node."""
    world = make_world(count, device)
    for name in list(world.nodes)[1:]:
        world.kill(name)
    world["pve01"].overrides["quorum"] = (exit_, read_capture(quorum), "")
    world["pve01"].overrides["qdevice"] = (0, read_capture(qdevice), "")
    return status_report(world.facts(here="pve01"))


def test_status_shows_a_healthy_lms_qdevice_from_output_captured_on_three_real_nodes() -> None:
    report = status_from_captures(
        "corosync_quorumtool--s-qdevice", "corosync_qdevice_tool--lms", 3, QDeviceModel("lms", 2)
    )

    assert [code for code, _ in codes(report) if code[:3] in ("QDV", "QUO", "OUT")] == []
    assert report.qdevice == QdeviceRow("10.77.0.20:5403", "lms", 2, 2, ("pve01",), ())
    assert (report.quorum.total, report.quorum.expected) == (5, 5)


def test_status_reports_an_offline_qnetd_server_from_output_captured_on_a_real_node() -> None:
    report = status_from_captures(
        "corosync_quorumtool--s-p-hex-qnetd-gone", "corosync_qdevice_tool--verbose-qnetd-gone", 2, QDeviceModel()
    )

    assert "QDV-W-0001" in [code for code, _ in codes(report)]
    assert report.qdevice is not None
    assert (report.qdevice.connected, report.qdevice.votes_cast) == ((), 0)
