"""The sources behind each area of ``cluster.check``, so that an area whose sources failed is never reported as OK."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from pvefleet.core.finding import Finding
from pvefleet.core.findings.pmxcfs import PMXCFS_HANGS, PMXCFS_NOT_RUNNING
from pvefleet.facts.observation import ProblemKind, observations_at, observations_in
from pvefleet.features.status.health_check import HealthCheck
from pvefleet.model.ceph import faults as ceph_faults
from pvefleet.model.cluster import Cluster
from pvefleet.model.membership import in_no_cluster
from pvefleet.model.network.isolation import isolation_findings
from pvefleet.model.nodes.health import unread_source_findings
from pvefleet.model.nodes.overload import FROM_COROSYNC
from pvefleet.model.nodes.unreachable import unreachable_node_findings
from pvefleet.model.quorum.state import corosync_findings

_CONFIG = ("conf_running_file", "conf_cluster_file")
_GUESTS = ("guests_owned", "guests_here", "guest_processes", "guests")
_REPLICATION_CONFIG = ("replication.jobs", "replication.storages")

AREAS: Mapping[str, tuple[str, ...]] = {
    "AGT": ("agent_lookup", "last_seen"),
    "ARC": (*_CONFIG, "cmap", "preflight.interfaces", "guests.files"),
    "BKP": ("guests_owned",),
    "CEP": ("ceph",),
    "CFG": (*_CONFIG, "quorum", "cmap", "folders", "health.conf_test", "health.authkey"),
    "CLK": ("machine", "health.synchronised"),
    "CLU": _CONFIG,
    "COR": ("quorum",),
    "CRT": ("certificates", "machine"),
    "GST": (*_GUESTS, "machine_states", "pending_imports"),
    "HAV": ("ha", "quorum", "room", *_GUESTS, *_REPLICATION_CONFIG),
    "LNK": (*_CONFIG, "quorum", "links", "reach", "health.knet", "health.trouble"),
    "NAM": ("health.names",),
    "NOD": ("machine", "host_key_known"),
    "PMX": ("pmxcfs", "members", "quorum"),
    "PRE": ("health.key_files",),
    "QDV": ("qdevice", "quorum"),
    "QUO": (*_CONFIG, "quorum", "cmap"),
    "RBT": ("next_boot",),
    "REP": ("replication", "guests_owned", "guests.files"),
    "RUN": ("held_run",),
    "SIT": ("machine", "held_run"),
    "SNP": ("guests.files", *_REPLICATION_CONFIG),
    "STO": ("room.storages", "preflight.free"),
    "SVC": ("health.units",),
    "VER": ("version", "health.corosync_version"),
    "OUT": ("",),
}
"""For each area, the attributes of :class:`ClusterNode` that its checks read. The empty path stands for all of them.

A check that sets :attr:`HealthCheck.area` needs no entry here.
"""


def source_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield the failures of the sources that no other check reports."""
    for node in cluster.responding_nodes:
        yield from unread_source_findings(
            node, observations_at(node, ("room.storages", "preflight.free", "preflight.interfaces"))
        )
        # A missing certificate has its own finding.
        signed = observations_at(node, ("certificates.signed",))
        yield from unread_source_findings(node, (seen for seen in signed if seen.kind is ProblemKind.TIMED_OUT))
        yield from unread_source_findings(node, observations_at(node, ("ceph.daemons",)))
    yield from ceph_faults.unread_findings(cluster)


def select_findings(
    cluster: Cluster, checks: Sequence[HealthCheck], findings: Sequence[Finding], only: Sequence[str]
) -> list[Finding]:
    """Return the *findings* whose codes begin with one of *only*, and those that explain their unread sources."""
    paths = [path for area, read in AREAS.items() if any(area.startswith(code[:3]) for code in only) for path in read]
    areas = tuple(code[:3] for code in only)
    sections = [section for check in checks if check.area.startswith(areas) for section in check.reads]
    unread = (*unreachable_node_findings(cluster, cluster.membership), *isolation_findings(cluster))
    causes = {(finding.code, finding.subject) for finding in unread if paths or sections}
    failures: set[Finding] = set()
    for node in cluster.responding_nodes:
        declared = (seen for section in sections for seen in observations_in(node.get(section)))
        failed = [seen for seen in (*observations_at(node, paths), *declared) if seen.problem]
        if any(seen.kind is ProblemKind.SKIPPED or seen is node.pmxcfs for seen in failed):
            causes |= {(PMXCFS_HANGS, node.name), (PMXCFS_NOT_RUNNING, node.name)}
            failed.append(node.pmxcfs)
        if not in_no_cluster(node) and any(seen in failed for seen in observations_at(node, FROM_COROSYNC)):
            causes |= {(cause.code, node.name) for cause in corosync_findings(cluster) if cause.subject == node.name}
        failures.update(unread_source_findings(node, failed))
    return [
        finding
        for finding in findings
        if finding.code.startswith(tuple(only)) or finding in failures or (finding.code, finding.subject) in causes
    ]
