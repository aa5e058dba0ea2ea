"""Findings about the cluster itself (nodes, corosync and /etc/pve), regardless of its guests."""

from __future__ import annotations

from pvefleet.core.finding import Finding
from pvefleet.model.cluster import Cluster
from pvefleet.model.membership import Membership
from pvefleet.model.network.isolation import isolation_findings
from pvefleet.model.network.links import explained_link_findings
from pvefleet.model.nodes.health import node_findings, pmxcfs_connection_findings
from pvefleet.model.nodes.unreachable import unreachable_node_findings
from pvefleet.model.quorum.config_consistency import config_findings
from pvefleet.model.quorum.qdevice import qdevice_findings
from pvefleet.model.quorum.state import corosync_findings, quorum_findings


def cluster_findings(cluster: Cluster, members: Membership) -> list[Finding]:
    """Return the findings about nodes, corosync and /etc/pve, with causes before their consequences."""
    return [
        *isolation_findings(cluster),
        *quorum_findings(cluster, members),
        *unreachable_node_findings(cluster, members),
        *corosync_findings(cluster),
        *qdevice_findings(cluster, members),
        *node_findings(cluster),
        *pmxcfs_connection_findings(cluster),
        *config_findings(cluster, members),
        *explained_link_findings(cluster, members),
    ]
