"""``cluster.check``: run every check on the facts, filter the findings and apply the waivers."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from operator import attrgetter, itemgetter

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.findings.architecture import TWO_NODES_WITHOUT_QDEVICE
from pvefleet.core.findings.backups import NO_BACKUP_JOB
from pvefleet.core.findings.catalogue import CATALOGUE
from pvefleet.core.findings.drill import NO_COPY_ELSEWHERE, NODE_IS_NEEDED_FOR_QUORUM, SURVIVAL_UNKNOWN
from pvefleet.core.findings.ha import GUEST_BOUND_TO_ITS_NODE
from pvefleet.core.findings.health import SERVICE_DOWN
from pvefleet.core.findings.node import NODE_OVERLOADED
from pvefleet.core.findings.output import SOURCE_NOT_RECORDED, SOURCE_UNREAD
from pvefleet.core.findings.replication import NOT_REPLICATED
from pvefleet.core.findings.rescue import RECOVERED_DATA_OVERWRITTEN
from pvefleet.core.objectives import NO_OBJECTIVES, GuestObjectives
from pvefleet.core.subject import normalize_subject
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.backup.backups import BACKUP_LIST
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.guests.room import ROOM
from pvefleet.facts.host.health import HEALTH
from pvefleet.facts.host.neighbors import NEIGHBORS
from pvefleet.facts.host.services import RECENT_ERRORS
from pvefleet.facts.pve.node_logins import TRANSFER_NETWORKS
from pvefleet.facts.quorum.preflight import PREFLIGHT
from pvefleet.facts.section import Section
from pvefleet.facts.storage.ceph import CEPH
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.features.certificates.checks import certificate_findings
from pvefleet.features.certificates.sources.certificates import CERTIFICATES
from pvefleet.features.diagnosis.sources.block_devices import BLOCK_DEVICES
from pvefleet.features.guests.comparison.findings import unexplained_data_findings
from pvefleet.features.guests.findings import guest_findings
from pvefleet.features.guests.placement.transfer_fit import transfer_network_findings
from pvefleet.features.guests.sources.guest_volumes import GUEST_VOLUMES
from pvefleet.features.guests.sources.rebuild import REBUILD
from pvefleet.features.ha.best_practices import best_practice_findings
from pvefleet.features.reporting.fields import common_fields, live_state_finding, sort_by_severity
from pvefleet.features.status import alert_checks, guard_checks, host_health_checks, power_loss_checks
from pvefleet.features.status.backup_checks import backup_checks
from pvefleet.features.status.check_report import CheckReport, Waived, Waiver
from pvefleet.features.status.check_sources import select_findings, source_findings
from pvefleet.features.status.design_checks import topology_findings
from pvefleet.features.status.guest_objectives import IsWaived
from pvefleet.features.status.health_check import HealthCheck
from pvefleet.features.status.host_checks import health_findings
from pvefleet.features.status.other_sites import other_site_findings
from pvefleet.features.status.reports import status_findings
from pvefleet.features.status.sections import STATUS_SECTIONS
from pvefleet.features.status.stale_locks import stale_lock_findings
from pvefleet.features.status.survival_checks import survival_findings
from pvefleet.model.ceph import faults as ceph_faults
from pvefleet.model.ceph import health as ceph_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.nodes.overload import adjust_for_overload
from pvefleet.model.nodes.releases import release_findings
from pvefleet.model.unread_sources import source_timeout_findings


def all_checks(
    rpo_seconds: float | None = None,
    objectives: GuestObjectives = NO_OBJECTIVES,
    is_waived: IsWaived = lambda _code, _vmid: False,
) -> tuple[HealthCheck, ...]:
    """Return the checks of ``cluster.check`` in report order; see :func:`check_report` for the objectives."""
    return (
        HealthCheck(lambda cluster: status_findings(cluster, cluster.membership, rpo_seconds=rpo_seconds)),
        HealthCheck(release_findings),
        HealthCheck(_guest_findings),
        HealthCheck(ceph_health.noout_findings),
        HealthCheck(ceph_faults.fault_findings),
        *host_health_checks.NETWORK_CHECKS,
        HealthCheck(_transfer_network_findings, reads=(TRANSFER_NETWORKS,)),
        *host_health_checks.STORAGE_CHECKS,
        *host_health_checks.KERNEL_CHECKS,
        *host_health_checks.DISK_CHECKS,
        *power_loss_checks.CHECKS,
        *alert_checks.CHECKS,
        *backup_checks(objectives, is_waived),
        HealthCheck(unexplained_data_findings, reads=(GUEST_VOLUMES, GUEST_CONFIGS, REPLICATION), area="DAT"),
        HealthCheck(lambda cluster: other_site_findings(cluster) if cluster.standbys else ()),
        HealthCheck(health_findings),
        HealthCheck(certificate_findings),
        # What is broken now comes before what a failure would cost.
        HealthCheck(best_practice_findings),
        HealthCheck(
            partial(survival_findings, objectives=objectives, is_waived=is_waived),
            reads=(GUEST_CONFIGS, REPLICATION, ZFS, ROOM, BACKUP_LIST, NEIGHBORS),
            area="DRL",
        ),
        *guard_checks.CHECKS,
        HealthCheck(topology_findings),
    )


def checked_sections() -> frozenset[Section]:
    """Return every section that some check reads."""
    details = (BLOCK_DEVICES, CEPH, CERTIFICATES, HEALTH, PREFLIGHT, REBUILD, RECENT_ERRORS)
    return frozenset((*STATUS_SECTIONS, *details, *(section for check in all_checks() for section in check.reads)))


def check_report(
    cluster: Cluster,
    *,
    only: Sequence[str] = (),
    waivers: Sequence[Waiver] = (),
    rpo_seconds: float | None = None,
    objectives: GuestObjectives = NO_OBJECTIVES,
    of_workstation: Sequence[Finding] = (),
) -> CheckReport:
    """Return the report with every finding; waived findings are listed separately.

    Args:
        only: codes or code prefixes (``LNK``, ``QUO-E-0001``); empty for all. Failures of the sources that these areas
            read are always kept.
        waivers: a waiver that had expired on the day of the facts is not applied.
        rpo_seconds: the maximum age of a replica; None if the age is not checked.
        objectives: the objectives for backups and snapshots.
        of_workstation: the findings about the host that runs the check.
    """
    for wanted in only:
        if not wanted or not any(entry.code.startswith(wanted) for entry in CATALOGUE):
            hint = pvefleet_step("list the codes of an area, for example", TaskCall("explain QUO"))
            raise UsageError(f"--only {wanted!r} does not match any finding code", hint=hint)
    today = cluster.taken_at[:10]
    expired = tuple(waiver for waiver in waivers if waiver.expires < today)
    valid: dict[tuple[str, str], tuple[int, Waiver]] = {}
    for position, waiver in enumerate(waivers):
        if waiver.expires >= today:
            valid.setdefault((waiver.code, normalize_subject(waiver.subject)), (position, waiver))
    checks = all_checks(rpo_seconds, objectives, lambda code, vmid: (code, str(vmid)) in valid)
    found = [finding for check in checks for finding in check.run(cluster)]
    # Several checks read the same source, and each reports its failure.
    found += (*source_findings(cluster), *of_workstation)
    found = list(dict.fromkeys(adjust_for_overload(cluster, [*found, *source_timeout_findings(cluster, found)])))
    explained = ceph_faults.explained_timeouts(cluster)
    found = [finding for finding in found if finding not in explained]
    # Of all notes, a guest without a backup job has the worst consequences.
    found.sort(key=lambda finding: finding.code != NO_BACKUP_JOB.code)
    asked_for = sort_by_severity(_without_duplicates(select_findings(cluster, checks, found, only) if only else found))
    if cluster.is_config_only:
        # Every area depends on live state, so a report with --only must also say that this state is unknown.
        asked_for += (live_state_finding(cluster),)
    covers = [(finding, _covering_waivers(finding, valid)) for finding in asked_for]
    open_ = [finding for finding, covering in covers if not covering]
    waived = tuple(
        Waived(finding, min(covering, key=attrgetter("expires"))) for finding, covering in covers if covering
    )
    used = {id(waiver) for _, covering in covers for waiver in covering}
    return CheckReport(
        **common_fields(cluster, open_, timeouts_reported=True),
        only=tuple(only),
        waived=waived,
        idle_waivers=tuple(waiver for waiver in waivers if id(waiver) not in used) if not only else (),
        expired_waivers=expired if not only else (),
        events=guard_checks.recent_events(cluster) if not only else (),
    )


def _transfer_network_findings(cluster: Cluster) -> Iterator[Finding]:
    for node in cluster.responding_nodes:
        if node.name not in cluster.outside_hosts:
            yield from transfer_network_findings(cluster, node.name, node.name)


def _guest_findings(cluster: Cluster) -> Iterator[Finding]:
    if cluster.was_polled(lambda node: node.config_files):
        inventory = cluster.guest_inventory
        in_status = {(finding.code, finding.subject) for finding in stale_lock_findings(cluster)}
        found = guest_findings(cluster, cluster.membership, inventory, inventory.guests)
        yield from (finding for finding in found if (finding.code, finding.subject) not in in_status)


def _without_duplicates(findings: Sequence[Finding]) -> Sequence[Finding]:
    """Drop the findings about stopped services, unprotected guests and votes that another finding covers."""
    about_ha = [finding for finding in findings if finding.code.startswith("HAV")]
    on_node = {(finding.subject, unit) for finding in about_ha for unit in finding.affected}
    unprotected = (finding for finding in findings if finding.code in (GUEST_BOUND_TO_ITS_NODE, NO_COPY_ELSEWHERE))
    bound = {vmid for finding in unprotected for vmid in finding.affected}
    is_unread = any(finding.code in (NODE_OVERLOADED, SOURCE_UNREAD, SOURCE_NOT_RECORDED) for finding in findings)
    lacks_vote = any(finding.code.startswith((TWO_NODES_WITHOUT_QDEVICE, "QDV-W", "QDV-E")) for finding in findings)

    def is_covered(finding: Finding) -> bool:
        if finding.code == SERVICE_DOWN:
            return any((finding.subject, unit) in on_node for unit in finding.affected)
        if finding.code == RECOVERED_DATA_OVERWRITTEN:
            return True  # The check has a warning for each of these guests.
        if finding.code == SURVIVAL_UNKNOWN:
            return is_unread
        if finding.code == NODE_IS_NEEDED_FOR_QUORUM:
            return lacks_vote
        return finding.code == NOT_REPLICATED and bool(finding.affected) and bound.issuperset(finding.affected)

    return [finding for finding in findings if not is_covered(finding)]


def _covering_waivers(finding: Finding, waivers: Mapping[tuple[str, str], tuple[int, Waiver]]) -> list[Waiver]:
    """Return the waiver for the finding's subject, or else one for each affected guest; none if a guest has none.

    *waivers* has the first waiver for each code and subject, with its position in the file.
    """

    def find(subject: str) -> Waiver | None:
        keys = ((finding.code, ""), (finding.code, normalize_subject(subject)))
        matches = [waivers[key] for key in keys if key in waivers]
        return min(matches, key=itemgetter(0))[1] if matches else None

    if for_subject := find(finding.subject):
        return [for_subject]
    each = [waiver for name in finding.affected if (waiver := find(name))]
    return each if len(each) == len(finding.affected) else []
