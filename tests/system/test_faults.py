"""Tests for cluster.status under faults.

Each fault must give one finding, the right exit code and a complete report of the other nodes, within the time limit
and without a traceback.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.clocked, pytest.mark.timeout(240)]

MAX_STATUS_SECONDS = 10.0


def assert_nodes_fully_reported(result: object, names: tuple[str, ...]) -> None:
    for name in names:
        row = result.node(name)  # type: ignore[attr-defined]
        assert row["state"] == "online"
        assert row["quorate"] is True
        assert row["version"]
        assert row["vms"] is not None


def test_status_of_a_healthy_cluster_lists_all_links_and_guests_without_findings(operator: Operator, lab: Lab) -> None:
    # Earlier tests may have powered off nodes, which also stops their guests.
    lab.exec("pve01", ["qm", "start", "100"])

    result = operator.status()

    assert (result.exit, result.findings) == (0, [])
    document = result.document
    assert document["cluster"] == "lab"
    assert document["quorum"]["total"] == 3
    assert {row["state"] for row in document["links"]} == {"connected"}
    assert len(document["links"]) == 12
    assert len(document["guests"]) == 6
    assert {row["state"] for row in document["guests"]} <= {"running", "stopped"}
    assert "running" in {row["state"] for row in document["guests"]}
    assert result.seconds < MAX_STATUS_SECONDS


def test_status_reports_a_dead_node_as_offline_and_still_lists_its_guests(operator: Operator, lab: Lab) -> None:
    lab.kill("pve02")

    result = operator.until(("NOD-E-0001", "pve02"))

    assert result.findings == [("NOD-E-0001", "pve02")]
    assert result.exit == 5
    assert result.node("pve02")["state"] == "offline"
    assert_nodes_fully_reported(result, ("pve01", "pve03"))
    assert result.seconds < MAX_STATUS_SECONDS
    owners = {row["node"] for row in result.document["guests"]}
    assert owners == {"pve01", "pve02", "pve03"}, "the dead node's guests are still listed"
    assert {row["state"] for row in result.document["guests"] if row["node"] == "pve02"} == {"unknown"}


def test_status_reports_a_frozen_node_as_down_within_the_time_limit(operator: Operator, lab: Lab) -> None:
    lab.freeze("pve02")

    result = operator.until(("NOD-E-0001", "pve02"))

    assert result.findings == [("NOD-E-0001", "pve02")]
    assert result.exit == 5
    assert_nodes_fully_reported(result, ("pve01", "pve03"))
    assert result.seconds < MAX_STATUS_SECONDS


def test_status_reports_a_frozen_node_before_corosync_drops_it_from_the_membership(
    operator: Operator, lab: Lab
) -> None:
    lab.freeze("pve02")

    result = operator.status()

    assert result.findings[0][1] == "pve02"
    assert result.exit in (4, 5)
    assert result.seconds < MAX_STATUS_SECONDS


def test_status_reports_a_partition_and_marks_the_minority_node_as_not_quorate(operator: Operator, lab: Lab) -> None:
    lab.partition(["pve01", "pve02"], ["pve03"])

    # Right after the partition, each node briefly forms a membership of its own.
    result = operator.until(("QUO-E-0002", "lab"), states={"pve01": "online", "pve02": "online"})

    assert result.findings == [("QUO-E-0002", "lab")]
    assert result.exit == 5
    assert result.node("pve03")["state"] == "apart"
    assert result.node("pve03")["quorate"] is False
    assert_nodes_fully_reported(result, ("pve01", "pve02"))


def test_status_warns_about_a_node_that_rejects_the_ssh_key(operator: Operator, lab: Lab, inventory: Path) -> None:
    unauthorized_key = inventory.parent / "strange"
    lab.exec("pve01", ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", "/run/strange"])
    unauthorized_key.write_bytes(lab.exec("pve01", ["cat", "/run/strange"])[1])
    unauthorized_key.chmod(0o600)
    lab.exec("pve01", ["rm", "/run/strange", "/run/strange.pub"])
    text = inventory.read_text()
    at = text.index("[clusters.lab.nodes.pve02]\n") + len("[clusters.lab.nodes.pve02]\n")
    inventory.write_text(f'{text[:at]}identity = "strange"\n{text[at:]}')

    result = Operator(inventory).status()

    assert result.findings == [("NOD-W-0005", "pve02")]
    assert result.exit == 4
    assert result.node("pve02")["state"] == "unreached"
    assert_nodes_fully_reported(result, ("pve01", "pve03"))


def test_status_reports_a_changed_ssh_host_key_as_critical(operator: Operator, inventory: Path) -> None:
    known = inventory.with_name("known_hosts")
    lines = {line.split()[0]: line.split(maxsplit=1)[1] for line in known.read_text().splitlines() if line.strip()}
    lines["pve02"] = lines["pve01"]
    known.write_text("".join(f"{name} {rest}\n" for name, rest in lines.items()))

    result = Operator(inventory).status()

    assert result.findings == [("NOD-E-0003", "pve02")]
    assert result.exit == 5
    assert_nodes_fully_reported(result, ("pve01", "pve03"))


def test_status_suggests_cluster_trust_for_an_unknown_ssh_host_key(operator: Operator, inventory: Path) -> None:
    known = inventory.with_name("known_hosts")
    known.write_text("".join(line for line in known.read_text().splitlines(True) if not line.startswith("pve02 ")))

    result = Operator(inventory).status()

    assert result.findings == [("NOD-W-0004", "pve02")]
    assert "cluster.trust" in result.document["findings"][0]["fix"]


def test_status_reports_lost_quorum_and_both_dead_nodes(operator: Operator, lab: Lab) -> None:
    lab.kill("pve02")
    lab.kill("pve03")

    result = operator.until(("QUO-E-0001", "lab"), ("NOD-E-0001", "pve02"), ("NOD-E-0001", "pve03"))

    assert result.findings == [("QUO-E-0001", "lab"), ("NOD-E-0001", "pve02"), ("NOD-E-0001", "pve03")]
    assert result.exit == 5
    assert result.document["quorum"]["quorate"] is False
    assert result.node("pve01")["writable"] is False
    assert result.seconds < MAX_STATUS_SECONDS


def test_status_reports_a_node_on_which_corosync_is_stopped(operator: Operator, lab: Lab) -> None:
    lab.exec("pve02", ["systemctl", "stop", "corosync"])

    result = operator.until(("COR-E-0001", "pve02"))

    assert result.findings == [("COR-E-0001", "pve02")]
    assert result.exit == 5
    assert result.node("pve02")["state"] == "no-corosync"
    assert_nodes_fully_reported(result, ("pve01", "pve03"))


def test_status_reports_a_frozen_corosync_process_within_the_time_limit(operator: Operator, lab: Lab) -> None:
    lab.exec("pve02", ["pkill", "-STOP", "-x", "corosync"])
    try:
        result = operator.until(("COR-E-0002", "pve02"))
        assert result.findings == [("COR-E-0002", "pve02")]
        assert result.exit == 5
        assert result.seconds < MAX_STATUS_SECONDS
    finally:
        lab.exec("pve02", ["pkill", "-CONT", "-x", "corosync"])
        # The nodes still show all votes while they form a new ring, so the cleanup would not wait for them.
        lab.settle()


def test_status_warns_about_one_disconnected_corosync_link(operator: Operator, lab: Lab) -> None:
    lab.cut("pve02", link=1)

    result = operator.until(("LNK-W-0001", "pve02/link1"))

    assert result.findings == [("LNK-W-0001", "pve02/link1")]
    assert result.exit == 4
    assert_nodes_fully_reported(result, ("pve01", "pve02", "pve03"))


def test_status_reaches_a_node_through_its_next_address_when_link_0_is_down(operator: Operator, lab: Lab) -> None:
    lab.cut("pve02", link=0)

    result = operator.until(("LNK-W-0001", "pve02/link0"))

    assert result.findings == [("LNK-W-0001", "pve02/link0")]
    assert result.node("pve02")["state"] == "online"
    assert "127." in result.node("pve02")["via"]


def test_status_reads_a_node_through_a_peer_when_the_workstation_cannot_reach_it(operator: Operator, lab: Lab) -> None:
    lab.cut("pve02", outside=True)

    result = operator.status()

    assert (result.exit, result.findings) == (0, [])
    assert " via pve0" in result.node("pve02")["via"]
    assert result.seconds < MAX_STATUS_SECONDS


def test_status_reports_a_rejected_login_when_pmxcfs_is_stopped_on_an_unprepared_node(
    operator: Operator, lab: Lab
) -> None:
    lab.exec("pve02", ["systemctl", "stop", "pve-cluster"])

    result = operator.until(("NOD-W-0005", "pve02"))

    assert result.findings == [("NOD-W-0005", "pve02")]
    assert result.exit == 4
    assert_nodes_fully_reported(result, ("pve01", "pve03"))


def test_status_reports_a_hanging_login_when_pmxcfs_hangs_on_an_unprepared_node(operator: Operator, lab: Lab) -> None:
    lab.hang("pve02")

    result = operator.status()

    assert result.findings == [("NOD-W-0006", "pve02")]
    assert result.exit == 4
    assert result.seconds < MAX_STATUS_SECONDS
    assert_nodes_fully_reported(result, ("pve01", "pve03"))


@pytest.fixture
def prepared(operator: Operator, lab: Lab) -> Iterator[Operator]:
    """The operator, after node.prepare has made SSH logins to pve02 independent of pmxcfs."""
    result = operator.fab("-H", "pve02", "node.prepare", "--yes")
    assert result.exit == 0, result.err + result.out
    yield operator
    lab.exec("pve02", ["rm", "-rf", "/etc/ssh/pvefleet", "/etc/ssh/sshd_config.d/00-pvefleet.conf"])
    lab.exec("pve02", ["systemctl", "reload", "ssh"])


def test_status_logs_in_to_a_prepared_node_and_reports_its_stopped_pmxcfs(prepared: Operator, lab: Lab) -> None:
    lab.exec("pve02", ["systemctl", "stop", "pve-cluster"])

    result = prepared.until(("PMX-E-0001", "pve02"))

    assert result.findings == [("PMX-E-0001", "pve02")]
    assert result.exit == 5
    assert result.node("pve02")["state"] == "online"
    assert result.node("pve02")["quorate"] is True, "corosync is well and says so without pmxcfs"


def test_status_logs_in_to_a_prepared_node_and_reports_its_hung_pmxcfs(prepared: Operator, lab: Lab) -> None:
    lab.hang("pve02")

    result = prepared.status()

    assert result.findings == [("PMX-E-0002", "pve02")]
    assert result.exit == 5
    assert result.node("pve02")["state"] == "online"
    assert result.seconds < MAX_STATUS_SECONDS
