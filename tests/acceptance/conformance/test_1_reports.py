"""The reports agree with the native commands. These tests only read."""

from __future__ import annotations

import re


def test_status_shows_each_node_and_its_quorum(cluster, reports) -> None:
    rows = {row["name"]: row for row in reports.report("cluster.status")["nodes"]}

    for node in cluster.nodes:
        row, quorum = rows[node.entry.name], node.host.run("corosync-quorumtool -s").stdout
        assert row["version"] == node.version
        assert bool(row["quorate"]) == bool(re.search(r"^Quorate: +Yes", quorum, re.MULTILINE))


def test_check_can_read_and_parse_every_source(cluster, reports) -> None:
    report = reports.report("cluster.check")

    assert report["nodes_read"] == len(cluster.nodes)
    assert [finding["message"] for finding in report["findings"] if finding["code"].startswith("OUT-")] == []


def test_reports_list_all_guests_jobs_and_resources(cluster, reports) -> None:
    def ids_in(path: str) -> set[str]:
        return set(re.findall(r"^\w+: *(\S+)", cluster.first.read(path), re.MULTILINE))

    assert {row["vmid"] for row in reports.report("guest.list")["guests"]} == cluster.owners().keys()
    assert {row["job"] for row in reports.report("replication.status")["jobs"]} == ids_in("/etc/pve/replication.cfg")
    assert {row["sid"][3:] for row in reports.report("ha.status")["services"]} == ids_in("/etc/pve/ha/resources.cfg")
