"""The state of a cluster in the Prometheus text format.

A value that is unknown has no series, or the state ``unknown``; it is never 0. Times are timestamps rather than ages,
so they stay true in a file that is no longer updated. Metric and label names are a public interface.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime

from pvefleet.core.finding import Finding
from pvefleet.core.report import LinkState
from pvefleet.features.guests.backup.backups import backup_times
from pvefleet.features.ha.report_rows import service_rows, summarize_ha
from pvefleet.features.replication.rows import job_rows
from pvefleet.features.status.check_report import CheckReport
from pvefleet.features.status.reports import node_rows
from pvefleet.model.cluster import Cluster
from pvefleet.model.network.links import link_rows
from pvefleet.model.quorum.state import quorum_row

_LAST_SUCCESS = "check_last_success_timestamp_seconds"

METRICS: Mapping[str, str] = {
    "check_timestamp_seconds": "Time of the latest check, whether or not a node could be read.",
    "check_success": "Whether the latest check could read at least one node.",
    _LAST_SUCCESS: "Time of the latest check that could read at least one node.",
    "findings": "Number of findings that are not waived.",
    "waived_findings": "Number of findings that a waiver covers.",
    "quorate": "Whether the main partition is quorate.",
    "votes": "Votes of the main partition.",
    "expected_votes": "Votes that corosync expects.",
    "quorum_votes": "Votes that a partition needs for quorum.",
    "qdevice_votes": "Votes that the QDevice casts for the main partition.",
    "node_reachable": "Whether the node responded to the check.",
    "node_member": "Whether the node is a corosync member of the main partition.",
    "node_quorate": "Whether the node reports that it is quorate.",
    "node_state": "Current state of the node, as in cluster.nodes.",
    "link_up": "Whether the source node reports the corosync link to the target node as connected.",
    "ha_state": "Current overall state of HA.",
    "ha_manager_state": "Current state of the CRM master.",
    "ha_node_state": "Current state of the node according to the CRM.",
    "ha_resource_state": "Current state of the HA resource, as in ha.status.",
    "replication_state": "Current state of the replication job, as in replication.status.",
    "replica_timestamp_seconds": "Time of the data in the guest's replica on the target node.",
    "backup_state": "Whether the guest has a backup: known, none, or unknown if a source could not be read.",
    "backup_timestamp_seconds": "Time of the newest backup of the guest that was found.",
}
"""The help text of each gauge, by its name without the prefix ``pvefleet_``, in the order of the output."""


class _Sample:
    """One value of a gauge; None if the value is unknown."""

    def __init__(self, metric: str, value: float | None, **labels: object) -> None:
        self.metric, self.value, self.labels = metric, value, labels


def metrics_text(facts: Cluster, report: CheckReport, *, previous: str = "") -> str:
    """Return the metrics of *facts* and of the *report* that was built from them.

    *previous* is an earlier result. If no node could be read, the time of the last successful read is taken from it.
    """
    cluster = _label("cluster", report.cluster or report.here or "unknown")
    taken_at = _timestamp(report.taken_at)
    samples = [
        _Sample("check_timestamp_seconds", taken_at),
        _Sample("check_success", report.nodes_read > 0),
        _Sample(_LAST_SUCCESS, taken_at if report.nodes_read else _last_success(previous, cluster)),
        *_finding_samples("findings", report.findings),
        *_finding_samples("waived_findings", (waived.finding for waived in report.waived)),
        *_quorum_samples(facts),
        *_node_samples(facts),
        *_link_samples(facts),
        *_ha_samples(facts),
        *_replication_samples(facts),
        *_backup_samples(facts),
    ]
    return "".join(f"{line}\n" for line in _lines(samples, cluster))


def _last_success(previous: str, cluster_label: str) -> int | None:
    series = re.escape(f"pvefleet_{_LAST_SUCCESS}{{{cluster_label}}}")
    match = re.search(rf"^{series} ([0-9]{{1,12}})$", previous, re.MULTILINE)
    return int(match[1]) if match else None


def _finding_samples(metric: str, findings: Iterable[Finding]) -> Iterator[_Sample]:
    counts = Counter((finding.code, finding.severity) for finding in findings)
    for (code, severity), number in sorted(counts.items()):
        yield _Sample(metric, number, code=code, severity=severity)


def _quorum_samples(cluster: Cluster) -> Iterator[_Sample]:
    quorum = quorum_row(cluster, cluster.membership)
    yield _Sample("quorate", quorum.quorate)
    yield _Sample("votes", quorum.total)
    yield _Sample("expected_votes", quorum.expected)
    yield _Sample("quorum_votes", quorum.needed)
    yield _Sample("qdevice_votes", quorum.qdevice_votes)


def _node_samples(cluster: Cluster) -> Iterator[_Sample]:
    responded = {node.name: node.responded for node in cluster.nodes}
    main = cluster.membership.main
    for row in node_rows(cluster):
        is_member = row.nodeid in main.members if main and row.nodeid is not None else None
        yield _Sample("node_reachable", responded.get(row.name), node=row.name)
        yield _Sample("node_member", is_member, node=row.name)
        yield _Sample("node_quorate", row.quorate, node=row.name)
        yield _Sample("node_state", 1, node=row.name, state=row.state)


def _link_samples(cluster: Cluster) -> Iterator[_Sample]:
    for row in link_rows(cluster, cluster.membership):
        is_up = None if row.state is LinkState.UNKNOWN else row.state is LinkState.CONNECTED
        yield _Sample("link_up", is_up, link=row.link, source=row.source, target=row.target)


def _ha_samples(cluster: Cluster) -> Iterator[_Sample]:
    if not cluster.was_polled(lambda node: node.ha_files):
        return
    model = cluster.ha
    resources = service_rows(cluster, ())
    summary = summarize_ha(model, resources)
    yield _Sample("ha_state", 1, state=summary.state)
    yield _Sample("ha_manager_state", 1, state=summary.manager_state)
    for node, state in model.node_states.items():
        yield _Sample("ha_node_state", 1, node=node, state=state)
    for row in resources:
        yield _Sample("ha_resource_state", 1, resource=row.sid, state=row.state if summary.states else "unknown")


def _replication_samples(cluster: Cluster) -> Iterator[_Sample]:
    # Without replication.cfg, a guest's former node may report the same job with an older time. The newest row wins.
    rows = sorted(job_rows(cluster.replication), key=lambda row: _timestamp(row.last_sync) or 0)
    for (vmid, target), row in sorted({(row.guest, row.target): row for row in rows}.items()):
        yield _Sample("replication_state", 1, vmid=vmid, target=target, state=row.state)
        yield _Sample("replica_timestamp_seconds", _timestamp(row.last_sync), vmid=vmid, target=target)


def _backup_samples(cluster: Cluster) -> Iterator[_Sample]:
    if not cluster.was_polled(lambda node: node.config_files):
        return
    for vmid, backup in sorted(backup_times(cluster).items()):
        yield _Sample("backup_state", 1, vmid=vmid, state=backup.state)
        yield _Sample("backup_timestamp_seconds", backup.taken, vmid=vmid)


def _timestamp(iso_time: str | None) -> int | None:
    """Return an ISO 8601 time in seconds since the epoch; None if it is missing or out of range."""
    try:
        return int(datetime.fromisoformat(iso_time or "").timestamp())
    except ValueError:
        return None


def _lines(samples: Iterable[_Sample], cluster_label: str) -> Iterator[str]:
    """Yield the known samples, grouped by metric. Each series occurs once, or a scrape would fail."""
    series: dict[str, dict[str, int]] = {metric: {} for metric in METRICS}
    for sample in samples:
        if sample.value is not None:
            labels = ",".join((cluster_label, *(_label(name, str(value)) for name, value in sample.labels.items())))
            series[sample.metric].setdefault(labels, int(sample.value))
    for metric, values in series.items():
        if values:
            yield f"# HELP pvefleet_{metric} {METRICS[metric]}"
            yield f"# TYPE pvefleet_{metric} gauge"
            yield from (f"pvefleet_{metric}{{{labels}}} {value}" for labels, value in values.items())


def _label(name: str, value: str) -> str:
    """Return ``name="value"``. The format cannot escape control characters other than a newline, so they become ?."""
    escaped = value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
    printable = "".join(char if char.isprintable() else "?" for char in escaped)
    return f'{name}="{printable}"'
