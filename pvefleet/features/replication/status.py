"""Build the report of ``replication.status``, and the replication parts of the cluster reports."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from typing import TYPE_CHECKING

from pvefleet.core.advice import Fix
from pvefleet.core.finding import Finding
from pvefleet.core.findings.guests import GUESTS_SKIPPED_BY_UNKNOWN_TERM
from pvefleet.core.findings.replication import (
    GUEST_NOT_AT_JOB_SOURCE,
    JOB_DISABLED,
    JOBS_UNKNOWN,
    NO_REPLICA_YET,
    REPLICA_OLDER_THAN_RPO,
    REPLICA_OLDER_THAN_TWICE_RPO,
    REPLICATION_STATE_UNKNOWN,
    REPLICATION_TARGET_OFFLINE,
)
from pvefleet.core.formatting import utc_time
from pvefleet.facts.observation import ProblemKind, polled
from pvefleet.features.guests.backup.hold_findings import held_guest_findings
from pvefleet.features.guests.replicas.coverage import coverage_findings
from pvefleet.features.guests.rescue_findings import advice_for_jobs, with_way_back
from pvefleet.features.replication.findings import configuration_findings, file_findings, job_findings, source_findings
from pvefleet.features.replication.report import (
    JobRow,
    JobState,
    JobStateCount,
    NextRun,
    ReplicationReport,
    ReplicationSummary,
)
from pvefleet.features.replication.rows import job_rows
from pvefleet.features.reporting.fields import common_fields, sort_by_severity
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.owed import held_guests
from pvefleet.model.ha.rules import allowed_nodes_by_sid
from pvefleet.model.nodes.black_box import last_seen_findings
from pvefleet.model.nodes.health import node_findings
from pvefleet.model.nodes.reinstalled import reinstalled_nodes
from pvefleet.model.nodes.separated import separated_nodes
from pvefleet.model.nodes.unreachable import unreachable_node_findings
from pvefleet.model.quorum.state import corosync_findings, quorum_findings
from pvefleet.model.replicas.jobs import ReplicationView, effective_target
from pvefleet.model.replicas.unreplicated import power_on_findings
from pvefleet.model.replicas.unsalvaged import unsalvaged_findings

if TYPE_CHECKING:
    from pvefleet.features.guests.selector import Selector

_CONSEQUENCES = frozenset({REPLICATION_TARGET_OFFLINE, REPLICATION_STATE_UNKNOWN})
_OF_DISABLED_JOB = frozenset(
    {JOB_DISABLED, GUEST_NOT_AT_JOB_SOURCE, NO_REPLICA_YET, REPLICA_OLDER_THAN_RPO, REPLICA_OLDER_THAN_TWICE_RPO}
)
_CLUSTER_CODE_PREFIXES = ("NOD", "QUO", "COR", "PMX", "CLK", "CLU")
"""Code prefixes of the cluster findings that affect replication."""


def replication_summary(cluster: Cluster) -> ReplicationSummary:
    """Return the one-line replication summary for ``cluster.status``."""
    view = cluster.replication
    return _summary(view, job_rows(view))


def replication_findings(cluster: Cluster, *, rpo_seconds: float | None = None) -> tuple[Finding, ...]:
    """Return the replication findings for ``cluster.status`` and ``cluster.check``.

    Consequences of a node or pmxcfs being down are omitted, because those reports show the cause. So are findings that
    need sections that were not read: guest configurations (blocking volumes, guests without a replica) and HA (nodes
    that HA may choose but where the guest cannot start). *rpo_seconds* is the maximum age of a replica; if it is None,
    the age is not checked.
    """
    view = cluster.replication
    findings = _findings(cluster, view, job_rows(view), rpo_seconds)
    explained = set(_CONSEQUENCES)
    if all(seen.kind is ProblemKind.SKIPPED for node in cluster.nodes for seen in polled(node.replication_jobs)):
        explained.add(JOBS_UNKNOWN)
    held = _advice_for_held_jobs(cluster)
    return tuple(
        finding.with_advice(held[finding.subject])
        if finding.subject in held and finding.code in _OF_DISABLED_JOB
        else finding
        for finding in findings
        if finding.code not in explained
    )


def _advice_for_held_jobs(cluster: Cluster) -> dict[str, Fix]:
    """Return the fix of the hold for each job that a hold has disabled. Enabling such a job could delete a disk."""
    holds, advice = held_guests(cluster).or_else({}), dict[str, Fix]()
    for finding in held_guest_findings(cluster) if holds else ():
        for hold in (holds[vmid] for vmid in map(int, finding.affected) if vmid in holds):
            advice |= dict.fromkeys(() if hold.released else hold.replication_jobs, finding.advice)
    return advice


def replication_report(
    cluster: Cluster,
    selector: Selector | None = None,
    on: Sequence[str] = (),
    *,
    rpo_seconds: float | None = None,
    problems: bool = False,
) -> ReplicationReport:
    """Build the ``replication.status`` report, for all jobs unless *selector* or the nodes in *on* restrict it.

    The facts need REPLICATION; GUEST_CONFIGS and HA enable further findings. *problems* omits the rows of healthy
    jobs, without changing the findings or the exit code.
    """
    # cluster.status imports this module, and selects no guests.
    from pvefleet.features.guests.listing import match_guests
    from pvefleet.features.guests.selector import ALL_GUESTS

    view = cluster.replication
    rows = job_rows(view)
    findings = _cluster_findings(cluster)
    wanted = None
    if selector is not None and (selector.text != ALL_GUESTS or on):
        chosen = match_guests(cluster, selector, on)
        findings += [finding for finding in chosen.findings if finding.code == GUESTS_SKIPPED_BY_UNKNOWN_TERM]
        # If no node could list the guests, show every job: an empty table would suggest that nothing is replicated.
        if chosen.inventory.known or chosen.inventory.guests:
            wanted = {guest.vmid for guest in chosen.guests}
            jobs = tuple(job for job in view.jobs if job.guest in wanted)
            configs = {vmid: conf for vmid, conf in view.configs.items() if vmid in wanted}
            view = replace(view, jobs=jobs, configs=configs)
            rows = tuple(row for row in rows if row.guest in wanted)
    findings += _findings(cluster, view, rows, rpo_seconds, wanted)
    return ReplicationReport(
        **common_fields(cluster, (*findings, *last_seen_findings(cluster))),
        summary=_summary(view, rows),
        jobs=tuple(row for row in rows if row.state is not JobState.OK) if problems else rows,
    )


def _cluster_findings(cluster: Cluster) -> list[Finding]:
    """Return the findings about nodes, quorum and clocks that are needed to understand the replication findings."""
    findings = [
        *quorum_findings(cluster, cluster.membership),
        *unreachable_node_findings(cluster, cluster.membership),
        *corosync_findings(cluster),
        *node_findings(cluster),
    ]
    return [finding for finding in findings if finding.code.startswith(_CLUSTER_CODE_PREFIXES)]


def _findings(
    cluster: Cluster,
    view: ReplicationView,
    rows: Sequence[JobRow],
    rpo_seconds: float | None,
    vmids: Collection[int] | None = None,
) -> tuple[Finding, ...]:
    ha = cluster.ha if cluster.was_polled(lambda node: node.ha_files) else None
    power_on = tuple(power_on_findings(cluster))
    explained = _explained_by_nodes(cluster, view, power_on)
    by_job = {row.job: row for row in rows}
    unsalvaged = {
        (vmid, node): _with_next_attempt(with_way_back(cluster, finding, vmid=vmid, node=node), by_job)
        for (vmid, node), finding in unsalvaged_findings(cluster).items()
        if vmids is None or vmid in vmids
    }
    about_jobs = (*job_findings(cluster, view, rows, rpo_seconds=rpo_seconds), *configuration_findings(cluster, view))
    about_jobs = tuple(_with_rescue_advice(cluster, view, about_jobs, unsalvaged))
    return sort_by_severity(
        [
            *file_findings(cluster),
            *source_findings(cluster),
            *power_on,
            *unsalvaged.values(),
            *(finding for finding in about_jobs if (finding.code, finding.subject) not in explained),
            *coverage_findings(view, ha, allowed_nodes_by_sid(ha) if ha else {}, cluster.subject),
        ]
    )


def _with_next_attempt(finding: Finding, by_job: Mapping[str, JobRow]) -> Finding:
    """Return a finding about a job that would overwrite data, with the time that is left."""
    row = by_job.get(finding.subject)
    if row is None or not row.next_run:
        return finding
    when = (
        "is due now"
        if row.next is NextRun.DUE
        else f"is at {utc_time(datetime.fromisoformat(row.next_run).timestamp())}"
    )
    return replace(finding, evidence=(f"the job's next attempt {when}", *finding.evidence))


def _with_rescue_advice(
    cluster: Cluster,
    view: ReplicationView,
    findings: Iterable[Finding],
    unsalvaged: Mapping[tuple[int, str], Finding],
) -> Iterator[Finding]:
    """Advise the salvage or the failback, instead of a new run, for a job to a node that a guest has left."""
    way_back = advice_for_jobs(cluster)
    for finding in findings:
        job = view.jobs_by_id.get(finding.subject)
        data = unsalvaged.get((job.guest, effective_target(view, job))) if job else None
        # An enabled job that has data to overwrite, or is about to be reversed, must be disabled first.
        is_urgent = job is not None and not job.disabled and (data or finding.code == GUEST_NOT_AT_JOB_SOURCE)
        if job and job.id in way_back and finding.code in _OF_DISABLED_JOB and not is_urgent:
            yield finding.with_advice(way_back[job.id])
        elif data:
            yield replace(finding.with_advice(data.advice), placeholders=data.placeholders)
        else:
            yield finding


def _explained_by_nodes(cluster: Cluster, view: ReplicationView, power_on: Sequence[Finding]) -> set[tuple[str, str]]:
    """Return the codes and subjects of the findings that follow from a recovery or a reinstallation.

    That cause has its own finding. Their fixes, such as running a job or powering on its target, would contradict it.
    """
    left_on = {(vmid, finding.subject) for finding in power_on for vmid in finding.affected}
    explained = {(code.code, finding.subject) for finding in power_on for code in _CONSEQUENCES}
    outside = {*reinstalled_nodes(cluster), *separated_nodes(cluster)}
    for job in view.jobs:
        if (str(job.guest), job.source) in left_on:
            explained.add((GUEST_NOT_AT_JOB_SOURCE, job.id))
        if (str(job.guest), job.target) in left_on or view.node_of(job.guest) in outside:
            explained.add((NO_REPLICA_YET, job.id))
    return explained


def _summary(view: ReplicationView, rows: Sequence[JobRow]) -> ReplicationSummary:
    counts = Counter(row.state for row in rows)
    aged = [(row.lag_seconds, row.job or str(row.guest)) for row in rows if row.lag_seconds is not None]
    oldest = max(aged, default=None)
    return ReplicationSummary(
        seen_by=view.read_from,
        jobs=len(rows) if view.file is not None else None,
        states=tuple(JobStateCount(state, counts[state]) for state in JobState if counts[state]),
        oldest_job=oldest[1] if oldest else "",
        oldest_seconds=oldest[0] if oldest else None,
    )
