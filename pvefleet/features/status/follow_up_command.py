"""``cluster.status`` after its first poll. Slow sources are read only if a finding depends on them."""

from __future__ import annotations

__lazy_modules__ = [
    "pvefleet.features.certificates",
    "pvefleet.features.certificates.sources",
    "pvefleet.features.guests.backup",
]

from collections.abc import Iterator
from dataclasses import replace

from pvefleet.cli.fleet import Fleet
from pvefleet.core.finding import Finding, Severity
from pvefleet.core.findings.guests import IMPORT_PENDING
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.room import STORAGE_STATES
from pvefleet.facts.host.services import RECENT_ERRORS
from pvefleet.facts.section import Section
from pvefleet.features.certificates import checks
from pvefleet.features.certificates.sources import certificates
from pvefleet.features.certificates.sources.handshake import FAILED_HANDSHAKE
from pvefleet.features.diagnosis.host_health.hung_mounts import has_blocked_storage, needs_storage_query
from pvefleet.features.diagnosis.host_health.services import is_status_daemon_running
from pvefleet.features.diagnosis.sources.silent_tasks import SILENT_TASKS
from pvefleet.features.guests.backup import standby
from pvefleet.features.guests.replicas.lost_disks import may_have_lost_disks
from pvefleet.features.guests.steps.pending_imports import endangered_guest_findings
from pvefleet.features.status.duplicate_guests import duplicate_findings, suspected_duplicates
from pvefleet.features.status.other_sites import linked_sites, other_site_findings, standby_findings
from pvefleet.features.status.report import StatusReport
from pvefleet.features.status.reports import status_report, urgent_storage_findings
from pvefleet.features.status.sections import STATUS_SECTIONS
from pvefleet.features.status.stale_locks import suspected_locks, without_new_locks
from pvefleet.features.status.suspects_command import with_suspects
from pvefleet.model.advice.advice_facts import only_for_advice
from pvefleet.model.cluster import Cluster
from pvefleet.model.services import ServiceState


def complete_status(fleet: Fleet, cluster: Cluster, standbys: tuple[Cluster, ...] = ()) -> StatusReport:
    """Return the report for the first poll. Poll again if a suspected fault must be confirmed."""
    for_storage, without_tls = _storage_sections(cluster), _nodes_without_tls(cluster)
    for_tls = [certificates.CERTIFICATES, RECENT_ERRORS] if without_tls else []
    # There may be thousands of configurations, so they are read only if a finding depends on them.
    configs = [GUEST_CONFIGS] if for_storage or may_have_lost_disks(cluster.replication) else []
    # A poll is not atomic: it can see a migration's last import together with the guest's arrival.
    confirm_import = any(finding.code == IMPORT_PENDING for finding in endangered_guest_findings(cluster))
    locks, duplicates = suspected_locks(cluster), suspected_duplicates(cluster)
    # A recording holds a single poll, so it is made once the sections are known.
    if configs or for_tls or confirm_import or locks or duplicates or fleet.record:
        cluster = fleet.facts(*STATUS_SECTIONS, *configs, *for_storage, *for_tls)
        # A source that timed out in the first poll may suggest a storage fault only now.
        if STORAGE_STATES not in for_storage and STORAGE_STATES in (needed := _storage_sections(cluster)):
            for_storage = needed
            cluster = replace(fleet, record=None).facts(*STATUS_SECTIONS, *for_storage, *for_tls)
    cluster = without_new_locks(cluster, locks)
    confirmed = list(duplicate_findings(cluster, duplicates & suspected_duplicates(cluster))) if duplicates else []
    confirmed += _other_site_findings(fleet, cluster, standbys)
    if without_tls := without_tls & _nodes_without_tls(cluster):
        confirmed += (found for found in checks.certificate_findings(cluster) if found.subject in without_tls)
    if not for_storage:
        report = status_report(cluster, rpo_seconds=fleet.policy.rpo_seconds, confirmed=confirmed)
        return with_suspects(fleet, cluster, report)
    # The configurations only name the guests at risk. Advice about replication would distract from the fault.
    usual = only_for_advice(cluster, *for_storage)
    if may_have_lost_disks(usual.replication):
        usual = only_for_advice(cluster, STORAGE_STATES, SILENT_TASKS)
    report = status_report(usual, rpo_seconds=fleet.policy.rpo_seconds, storage_facts=cluster, confirmed=confirmed)
    return with_suspects(fleet, cluster, report)


def _nodes_without_tls(cluster: Cluster) -> set[str]:
    """Return the nodes whose pveproxy is running, but has failed a TLS handshake or has not answered it."""
    running = (node for node in cluster.responding_nodes if node.service("pveproxy").or_none is ServiceState.RUNNING)
    return {node.name for node in running if node[FAILED_HANDSHAKE].or_none}


def _other_site_findings(fleet: Fleet, cluster: Cluster, standbys: tuple[Cluster, ...]) -> Iterator[Finding]:
    """Yield the findings about other sites. The configurations are read only if a guest may exist at two sites."""
    yield from standby_findings(cluster, fleet.standby_names, standbys)
    sites = linked_sites(cluster)
    if not (fleet.nodes and cluster.responding_nodes and (sites or fleet.standby_names)):
        return
    from pvefleet.cli import other_clusters

    cluster = other_clusters.with_standbys(fleet, cluster, standbys)
    if not (sites or standby.standby_pairs(cluster)):
        yield from standby.unread_findings(cluster, as_note=True)
        return
    own = replace(fleet, record=None).facts(*other_clusters.SECTIONS)
    unread = set(sites).difference(other.cluster for other in standbys)
    own = replace(own, other_clusters=other_clusters.read_other_clusters(fleet, sorted(unread)))
    yield from other_site_findings(other_clusters.with_standbys(fleet, own, standbys))


def _storage_sections(cluster: Cluster) -> list[Section]:
    """Return the sections that confirm a storage fault or show its effects; none for a healthy cluster."""
    nodes = cluster.responding_nodes
    is_suspected = any(is_status_daemon_running(node) and needs_storage_query(cluster, node) for node in nodes)
    # pvesm status can take 25 s, which must not delay the report of an emergency.
    if is_suspected and not any(finding.severity is Severity.CRITICAL for finding in status_report(cluster).findings):
        return [GUEST_CONFIGS, STORAGE_STATES, SILENT_TASKS]
    if any(map(has_blocked_storage, nodes)):
        return [GUEST_CONFIGS, SILENT_TASKS]
    return [GUEST_CONFIGS] if urgent_storage_findings(cluster) else []
