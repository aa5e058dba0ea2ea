"""Whether a cluster is healthy, for the commands that need only that answer."""

from __future__ import annotations

from pvefleet.core.finding import Finding, Severity
from pvefleet.features.diagnosis.host_health.hung_mounts import needs_storage_query
from pvefleet.features.diagnosis.host_health.services import is_status_daemon_running
from pvefleet.features.status.reports import status_findings
from pvefleet.model.cluster import Cluster


def status_problems(cluster: Cluster, *, rpo_seconds: float | None = None) -> list[Finding]:
    """Return the warnings and critical findings of ``cluster.status`` for a poll of its sections.

    Findings about pvefleet's own agent are left out, because they say nothing about the cluster.
    """
    findings = status_findings(cluster, cluster.membership, rpo_seconds=rpo_seconds)
    return [finding for finding in findings if finding.severity is not Severity.INFO and finding.code[:3] != "AGT"]


def is_healthy(cluster: Cluster, *, rpo_seconds: float | None = None) -> bool:
    """Check that the status has no problem, and no reason to query the storages."""
    if any(is_status_daemon_running(node) and needs_storage_query(cluster, node) for node in cluster.responding_nodes):
        return False
    return not status_problems(cluster, rpo_seconds=rpo_seconds)
