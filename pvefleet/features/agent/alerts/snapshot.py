"""Reduce one check of the cluster to what the alert decision needs: findings, their nodes, and what is unknown."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import permutations

from pvefleet.core.finding import Finding, Severity
from pvefleet.core.findings.ceph import OSD_DOWN
from pvefleet.core.findings.quorum import CLUSTER_PARTITIONED, QUORUM_LOST
from pvefleet.core.findings.storage import GUESTS_ON_HUNG_STORAGE, STORAGE_MAY_HANG, STORAGE_NOT_ONLINE
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.facts.observation import ProblemKind, observations_at, observations_in
from pvefleet.features.agent.alerts.causes import Located
from pvefleet.features.agent.alerts.data_observation import DataObservation, observe_data
from pvefleet.features.agent.alerts.run_silence import AnnouncementCopy, expected_now, is_expected, with_run_liveness
from pvefleet.features.agent.alerts.stopped_runbooks import RunbookCopy, stopped_runbook_findings
from pvefleet.features.diagnosis.host_health.hung_mounts import hung_storages, suspected_storages
from pvefleet.features.status.check import all_checks
from pvefleet.features.status.check_report import CheckReport
from pvefleet.features.status.check_sources import AREAS
from pvefleet.features.status.guard_checks import guard_action_findings
from pvefleet.model.ceph.health import osd_hosts
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode

_BOOT_SECONDS = 120.0
"""Seconds after a boot in which a node may be alone only because its network is not up yet."""
_ALL_SOURCES = "OUT"


@dataclass(frozen=True, slots=True)
class Gap:
    """A source that was not read on a node. Without *timed_out* it failed, which may be normal on that node."""

    node: str
    source: str
    timed_out: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot:
    """One check, as seen by the node *observer*.

    Attributes:
        at: the observer's time in seconds since the epoch. It only dates messages.
        uptimes: the uptime of each responding node, by boot ID. These measure durations, because they never jump.
        findings: the findings that can become an alert, including the *silenced* ones.
        silenced: the keys of the findings that are waived, or expected by a run.
        gaps: the unread sources of each area of findings.
        is_quorate: whether some responding node is quorate.
        is_booting: whether the observer has just booted and has not found a quorum yet.
        has_open_run: whether a run holds a lease.
        data: the state of the volumes, which shows what has become of endangered data.
    """

    cluster: str
    observer: str
    at: float
    uptimes: Mapping[str, float]
    findings: tuple[Located, ...]
    silenced: frozenset[str]
    nodes: frozenset[str]
    responding: frozenset[str]
    gaps: Mapping[str, frozenset[Gap]]
    is_quorate: bool
    is_booting: bool = False
    has_open_run: bool = False
    data: DataObservation = field(default_factory=DataObservation)

    def gaps_for(self, code: str) -> frozenset[Gap]:
        """Return the unread sources of the finding *code*. An area without known sources depends on all of them."""
        return self.gaps.get(code[:3], self.gaps.get(_ALL_SOURCES, frozenset()))


def take_snapshot(
    cluster: Cluster,
    report: CheckReport,
    *,
    observer: str,
    at: float,
    announcements: Sequence[AnnouncementCopy] = (),
    runbooks: Sequence[RunbookCopy] = (),
    runs: Sequence[KnownRun] = (),
) -> Snapshot:
    """Return the snapshot of a check. *runs* are needed only while endangered data is watched."""
    locate = _Locator(cluster)
    checked = with_run_liveness(cluster, report.findings, announcements)
    open_ = [locate(finding) for finding in checked if finding.severity is not Severity.INFO]
    open_ += map(locate, stopped_runbook_findings(runbooks, has_open_run=bool(cluster.leases)))
    open_ += map(locate, guard_action_findings(cluster))
    waived = [locate(waived.finding) for waived in report.waived]
    expected = tuple(expected_now(cluster, announcements))
    unexpected = {located.key for located in open_ if not is_expected(located, expected)}
    quorate = any(part.quorate for part in cluster.membership.partitions)
    return Snapshot(
        cluster=report.cluster,
        observer=observer,
        at=at,
        uptimes={machine.boot_id: machine.uptime for machine in cluster.machines.values()},
        findings=(*open_, *waived),
        silenced=frozenset(located.key for located in (*open_, *waived)) - unexpected,
        nodes=frozenset(node.name for node in cluster.nodes),
        responding=frozenset(node.name for node in cluster.responding_nodes),
        gaps=_gaps(cluster),
        is_quorate=quorate,
        is_booting=not quorate and any(node.name == observer and _has_just_booted(node) for node in cluster.nodes),
        has_open_run=bool(cluster.leases),
        data=observe_data(cluster, (located.finding for located in (*open_, *waived)), runs),
    )


def side_of(cluster: Cluster, observer: str) -> tuple[str, ...]:
    """Return the responding nodes that share their alerts with *observer*: those of its corosync partition.

    A node that is in no partition, or that is alone because it has just booted, belongs to the main partition.
    """
    booting = {node.name for node in cluster.responding_nodes if _has_just_booted(node)}
    minorities = [
        part.viewers
        for part in cluster.membership.partitions[1:]
        if not part.quorate and not (len(part.members) == 1 and booting.issuperset(part.viewers))
    ]
    apart = {name for viewers in minorities for name in viewers}
    main = tuple(node.name for node in cluster.responding_nodes if node.name not in apart)
    return next((viewers for viewers in minorities if observer in viewers), main)


def is_cluster_readable(cluster: Cluster, observer: str) -> bool:
    """Check that *observer* is on the quorate side and has read most of its members. A heartbeat requires this."""
    main = cluster.membership.main
    if main is None:
        return cluster.is_standalone
    return main.quorate and main.viewers[0] in side_of(cluster, observer) and 2 * len(main.viewers) > len(main.members)


def _has_just_booted(node: ClusterNode) -> bool:
    return node.machine.is_read and node.machine.value.uptime < _BOOT_SECONDS


def _gaps(cluster: Cluster) -> dict[str, frozenset[Gap]]:
    checks = [check for check in all_checks() if check.area]

    def gaps_of(area: str, node: ClusterNode) -> Iterator[Gap]:
        sections = [section for check in checks if check.area == area for section in check.reads]
        declared = (seen for section in sections for seen in observations_in(node.get(section)))
        for seen in (*observations_at(node, AREAS.get(area, ())), *declared):
            if seen.kind not in (None, ProblemKind.ABSENT):
                yield Gap(node.name, seen.source, seen.kind in (ProblemKind.TIMED_OUT, ProblemKind.SKIPPED))

    return {
        area: frozenset(gap for node in cluster.responding_nodes for gap in gaps_of(area, node))
        for area in {*AREAS, *(check.area for check in checks)}
    }


class _Locator:
    """Finds the nodes of a finding by looking up its subject among the cluster's nodes, links, guests and jobs."""

    def __init__(self, cluster: Cluster) -> None:
        members = cluster.membership
        view = cluster.replication
        names = [node.name for node in cluster.nodes]
        self._by_subject: dict[str, set[str]] = {}
        for vmid in view.guests.or_else(()):
            self._by_subject |= {f"{prefix}{vmid}": {view.node_of(vmid) or ""} for prefix in ("", "vm:", "ct:")}
        for job in view.jobs:
            self._by_subject[job.id] = {view.node_of(job.guest) or "", job.source or "", job.target}
        for number in {number for peer in members.peers for number, _ in peer.addresses}:
            self._by_subject |= {f"{name}/link{number}": {name} for name in names}
            self._by_subject |= {f"{a}-{b}/link{number}": {a, b} for a, b in permutations(names, 2)}
        self._by_subject |= {name: {name} for name in names}
        inside = {members.name_of(nodeid) for nodeid in members.main.members} if members.main else set()
        self._outside = set(names) - inside
        self._by_code: dict[tuple[str, str], set[str]] = {
            (OSD_DOWN, str(osd)): {host} for osd, host in osd_hosts(cluster).items() if host in names
        }
        for node in cluster.responding_nodes:
            for storage in node.storage_states.or_else(()):
                if storage.status == "inactive":
                    self._by_code.setdefault((STORAGE_NOT_ONLINE, storage.name), set()).add(node.name)
        for name, mounts in hung_storages(cluster).items():
            for code in (STORAGE_NOT_ONLINE, GUESTS_ON_HUNG_STORAGE):
                self._by_code.setdefault((code, name), set()).update(mounts)
        self._by_code |= {(STORAGE_MAY_HANG, name): set(nodes) for name, nodes in suspected_storages(cluster).items()}

    def __call__(self, finding: Finding) -> Located:
        if finding.code in (QUORUM_LOST, CLUSTER_PARTITIONED):
            return Located(finding, frozenset(self._outside))
        nodes = self._by_code.get((finding.code, finding.subject)) or self._by_subject.get(finding.subject, set())
        return Located(finding, frozenset(nodes - {""}))
