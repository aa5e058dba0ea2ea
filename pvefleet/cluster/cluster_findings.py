"""Findings about the cluster itself (nodes, corosync and /etc/pve), regardless of its guests."""

from __future__ import annotations

from pvefleet.cluster.config_consistency import config_findings
from pvefleet.cluster.isolation import isolation_findings
from pvefleet.cluster.links import link_findings, link_rows
from pvefleet.cluster.membership import Membership
from pvefleet.cluster.node_health import node_findings, pmxcfs_connection_findings
from pvefleet.cluster.qdevice import qdevice_findings
from pvefleet.cluster.quorum import corosync_findings, quorum_findings
from pvefleet.cluster.unit_failures import failure_lines
from pvefleet.cluster.unreachable_nodes import unreachable_node_findings
from pvefleet.core.advice import native_step, remark
from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.services import UNIT_JOURNALS
from pvefleet.findings.pmxcfs import PMXCFS_NOT_RUNNING

# This is one command line, because the SSH keys of root are missing between the move and the start.
_MOVE_FILES_ASIDE = (
    remark("These files are not the configuration, which pmxcfs keeps in its database"),
    native_step(
        "Move them to /etc/pve.old and start pmxcfs on {subject}",
        "mountpoint -q /etc/pve || mv -T --backup=numbered /etc/pve /etc/pve.old; mkdir -p /etc/pve; "
        "systemctl reset-failed pve-cluster; systemctl start pve-cluster",
        node="{subject}",
    ),
)


def cluster_findings(facts: ClusterFacts, members: Membership) -> list[Finding]:
    """Return the findings about nodes, corosync and /etc/pve, with causes before their consequences."""
    return [
        *isolation_findings(facts),
        *quorum_findings(facts, members),
        *unreachable_node_findings(facts, members),
        *corosync_findings(facts),
        *qdevice_findings(facts, members),
        *(with_mount_point_as_cause(facts, finding) for finding in node_findings(facts)),
        *pmxcfs_connection_findings(facts),
        *config_findings(facts, members),
        *link_findings(members, link_rows(facts, members)),
    ]


def with_mount_point_as_cause(facts: ClusterFacts, finding: Finding) -> Finding:
    """Return *finding* with its cause and fix if it reports a pmxcfs that has failed on a non-empty mount point."""
    if finding.code != PMXCFS_NOT_RUNNING or not _has_refused_mount_point(facts, finding.subject):
        return finding
    message = f"{finding.message}: the directory /etc/pve contains files, so it cannot be mounted"
    return PMXCFS_NOT_RUNNING.finding(finding.subject, message, finding.evidence, fix=_MOVE_FILES_ASIDE)


def _has_refused_mount_point(facts: ClusterFacts, name: str) -> bool:
    seen = facts.node(name).get(UNIT_JOURNALS)
    journal = (seen.value or {}).get("pve-cluster", ()) if seen else ()
    return any("mountpoint is not empty" in line for line in failure_lines(journal))
