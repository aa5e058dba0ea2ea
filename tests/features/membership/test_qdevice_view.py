"""Test the text output of ``cluster.qdevice-status``."""

from __future__ import annotations

import io

from pvefleet.core.errors import ExitCode
from pvefleet.core.report import QdeviceNode, QdeviceRow
from pvefleet.features.membership.qdevice_status import QdeviceNodeRow, QdeviceReport, QnetdRow
from tests.support.report_output import present

ROW = QdeviceRow("192.0.2.9:5403", "ffsplit", 1, 1, ("pve01",), (QdeviceNode("pve02", "Connecting"),))
NODES = (QdeviceNodeRow("pve01", "Connected", True, True), QdeviceNodeRow("pve02", "Connecting", False, None))


def printed(row: QdeviceRow | None, nodes: tuple[QdeviceNodeRow, ...], server: QnetdRow | None) -> list[str]:
    report = QdeviceReport(
        cluster="lab",
        taken_at="2026-11-21T03:21:04Z",
        here="",
        nodes_total=2,
        nodes_read=2,
        findings=(),
        exit_code=ExitCode.OK,
        qdevice=row,
        nodes=nodes,
        server=server,
    )
    out = io.StringIO()
    present(report, as_json=False, out=out, width=100)
    return [line.rstrip() for line in out.getvalue().splitlines()]


def test_qdevice_status_prints_the_device_the_server_and_one_line_per_node() -> None:
    assert printed(ROW, NODES, QnetdRow("witness", True, ("lab", "other")))[2:-2] == [
        "QDevice  partly connected (192.0.2.9:5403, ffsplit; 1 of 1 vote cast), pve02: Connecting",
        "Server   witness: serves lab, other",
        "Read     2 of 2 nodes, 2026-11-21 03:21:04 UTC",
        "",
        "NODE   STATE       VOTE  TCP 5403",
        "pve01  Connected   yes   yes",
        "pve02  Connecting  no    ?",
    ]


def test_qdevice_status_prints_none_for_a_cluster_without_a_qdevice() -> None:
    assert "QDevice  none" in printed(None, (), None)


def test_node_whose_qdevice_was_not_read_is_not_shown_as_disconnected() -> None:
    unread = QdeviceNode("pve02", "corosync-qdevice-tool timed out", is_known=False)
    row = QdeviceRow("192.0.2.9:5403", "ffsplit", 1, 1, ("pve01",), (unread,))

    output = "\n".join(printed(row, (), None))

    assert "partly unknown (192.0.2.9:5403, ffsplit; 1 of 1 vote cast), pve02: unknown" in output
