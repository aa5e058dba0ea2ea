"""Build the reports of the replication commands, and the replication parts of the cluster reports. No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from pvefleet.cluster.black_box import last_seen_findings
from pvefleet.cluster.ha_model import build_ha_model
from pvefleet.cluster.membership import Membership, membership
from pvefleet.cluster.node_health import node_findings
from pvefleet.cluster.quorum import corosync_findings, quorum_findings
from pvefleet.cluster.reinstalled import reinstalled_nodes
from pvefleet.cluster.replication_report import (
    ConfiguredJob,
    JobRow,
    JobState,
    JobStateCount,
    LogEnd,
    LogRow,
    ReplicationListReport,
    ReplicationLogReport,
    ReplicationReport,
    ReplicationSummary,
)
from pvefleet.cluster.report_fields import cluster_name, common_fields, sort_by_severity
from pvefleet.cluster.unreachable_nodes import unreachable_node_findings
from pvefleet.cluster.unread_sources import require_read, timeout_findings
from pvefleet.cluster.unreplicated import power_on_findings
from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.observation import ProblemKind
from pvefleet.findings.guests import GUESTS_SKIPPED_BY_UNKNOWN_TERM
from pvefleet.findings.replication import (
    GUEST_NOT_AT_JOB_SOURCE,
    JOB_BEING_REMOVED,
    JOB_DISABLED,
    JOB_REMOVAL_STUCK,
    JOBS_UNKNOWN,
    NO_REPLICA_YET,
    REPLICATION_STATE_UNKNOWN,
    REPLICATION_TARGET_OFFLINE,
)
from pvefleet.guests.replication_coverage import coverage_findings
from pvefleet.guests.replication_view import ReplicationView, replication_view, schedule_of
from pvefleet.ha.rule_compliance import allowed_nodes_by_sid
from pvefleet.replication.findings import configuration_findings, file_findings, job_findings, source_findings
from pvefleet.replication.log_lines import ended_with_error
from pvefleet.replication.rows import job_rows, try_parse_schedule
from pvefleet.replication.schedule_description import describe_schedule, schedule_pitfalls

if TYPE_CHECKING:
    from pvefleet.guests.selector import Selector

_SHOWN_IN_TABLE = frozenset({JOB_BEING_REMOVED, JOB_DISABLED, JOB_REMOVAL_STUCK})
"""Findings that ``replication.list`` omits because its table already shows the same information."""
_CONSEQUENCES = frozenset({REPLICATION_TARGET_OFFLINE, REPLICATION_STATE_UNKNOWN})
_CLUSTER_CODE_PREFIXES = ("NOD", "QUO", "COR", "PMX", "CLK", "CLU")
"""Code prefixes of the cluster findings that affect replication."""
SHOWN_LINES = 6
"""The number of lines shown per log when the logs of all jobs are printed."""


def replication_summary(facts: ClusterFacts, members: Membership) -> ReplicationSummary:
    """Return the one-line replication summary for ``cluster.status``."""
    view = replication_view(facts, members)
    return _summary(view, job_rows(view))


def replication_findings(
    facts: ClusterFacts, members: Membership, *, rpo_seconds: float | None = None
) -> tuple[Finding, ...]:
    """Return the replication findings for ``cluster.status`` and ``cluster.check``.

    Consequences of a node or pmxcfs being down are omitted, because those reports show the cause. So are findings that
    need sections that were not read: guest configurations (blocking volumes, guests without a replica) and HA (nodes
    that HA may choose but where the guest cannot start). *rpo_seconds* is the maximum age of a replica; if it is None,
    the age is not checked.
    """
    view = replication_view(facts, members)
    findings = _findings(facts, members, view, job_rows(view), rpo_seconds)
    explained = set(_CONSEQUENCES)
    if all(node.replication.jobs.kind is ProblemKind.SKIPPED for node in facts.responding_nodes if node.replication):
        explained.add(JOBS_UNKNOWN)
    return tuple(finding for finding in findings if finding.code not in explained)


def replication_report(
    facts: ClusterFacts,
    selector: Selector | None = None,
    on: Sequence[str] = (),
    *,
    rpo_seconds: float | None = None,
    problems: bool = False,
) -> ReplicationReport:
    """Build the ``replication.status`` report, for all jobs unless *selector* or the nodes in *on* restrict it.

    *facts* must include REPLICATION; GUEST_CONFIGS and HA enable further findings. *problems* omits the rows of healthy
    jobs, without changing the findings or the exit code.
    """
    # cluster.status imports this module, and selects no guests.
    from pvefleet.guests.listing import match_guests
    from pvefleet.guests.selector import ALL_GUESTS

    members = membership(facts)
    view = replication_view(facts, members)
    rows = job_rows(view)
    findings = _cluster_findings(facts, members)
    if selector is not None and (selector.text != ALL_GUESTS or on):
        chosen = match_guests(facts, selector, on)
        findings += [finding for finding in chosen.findings if finding.code == GUESTS_SKIPPED_BY_UNKNOWN_TERM]
        # If no node could list the guests, show every job: an empty table would suggest that nothing is replicated.
        if chosen.inventory.known or chosen.inventory.guests:
            wanted = {guest.vmid for guest in chosen.guests}
            jobs = tuple(job for job in view.jobs if job.guest in wanted)
            configs = {vmid: conf for vmid, conf in view.configs.items() if vmid in wanted}
            view = replace(view, jobs=jobs, configs=configs)
            rows = tuple(row for row in rows if row.guest in wanted)
    findings += _findings(facts, members, view, rows, rpo_seconds)
    return ReplicationReport(
        **common_fields(facts, (*findings, *last_seen_findings(facts))),
        summary=_summary(view, rows),
        jobs=tuple(row for row in rows if row.state is not JobState.OK) if problems else rows,
    )


def replication_list(facts: ClusterFacts) -> ReplicationListReport:
    """Build the ``replication.list`` report: the configured jobs, and problems with their configuration."""
    members = membership(facts)
    view = replication_view(facts, members)
    config_findings = [*file_findings(facts, members, view), *configuration_findings(view)]
    findings = [
        *unreachable_node_findings(facts, members),
        *(finding for finding in config_findings if finding.code not in _SHOWN_IN_TABLE),
    ]
    jobs = []
    for job in view.jobs:
        schedule = try_parse_schedule(schedule_of(job))
        node, kind = (view.guests or {}).get(job.guest, (None, None))
        jobs.append(
            ConfiguredJob(
                job=job.id,
                guest=job.guest,
                type=kind,
                node=node,
                source=job.source,
                target=job.target,
                schedule=schedule_of(job),
                meaning=describe_schedule(schedule) if schedule else "",
                traps=schedule_pitfalls(schedule) if schedule else (),
                rate=job.rate,
                comment=job.comment,
                disabled=job.disabled,
                remove=job.remove_job,
            )
        )
    return ReplicationListReport(**common_fields(facts, findings), seen_by=view.read_from, jobs=tuple(jobs))


def log_owner(facts: ClusterFacts, job: str) -> str | None:
    """Return the node that runs *job*; None if no node does, or if the guest list could not be read."""
    view = replication_view(facts, membership(facts))
    known = {configured.id: configured for configured in view.jobs}
    logged = {name for owner in view.owners.values() for name in owner.logs or {}}
    if job not in known and job not in logged:
        require_read(facts, "replication.jobs")
        names = ", ".join(sorted(known)[:12]) or "none"
        raise UsageError(f"replication job {job!r} does not exist", hint=f"existing jobs: {names}")
    holders = (owner.name for owner in view.owners.values() if job in (owner.logs or {}))
    return view.node_of(int(job.partition("-")[0])) or next(holders, None)


def replication_log(
    facts: ClusterFacts, *, job: str = "", full_log: Sequence[str] | None = None
) -> ReplicationLogReport:
    """Build the ``replication.log`` report: the last lines of every job's log, or only the log of *job*.

    *full_log* is the complete log of that job, if it was read.
    """
    view = replication_view(facts, membership(facts))
    names = [configured.id for configured in view.jobs]
    if view.file is None:
        names = sorted({name for owner in view.owners.values() for name in owner.logs or {}})
    if job:
        log_owner(facts, job)
        names = [job]
    logs = tuple(_log_row(view, name, full_log, single_job=bool(job)) for name in names)
    log_unknown = job and logs[0].end is LogEnd.NOT_SEEN
    unread = tuple(dict.fromkeys(timeout_findings(facts, ())))
    code = (
        ExitCode.NO_NODE_READ
        if not facts.responding_nodes or log_unknown
        else ExitCode.WARNING
        if unread
        else ExitCode.OK
    )
    return ReplicationLogReport(cluster_name(facts), facts.taken_at, facts.here, logs, code, unread)


def _log_row(view: ReplicationView, job: str, full_log: Sequence[str] | None, *, single_job: bool) -> LogRow:
    node = view.node_of(int(job.partition("-")[0])) or None
    note = "" if node else "the guest does not exist" if view.guests is not None else "the guest list could not be read"
    holders = [owner for owner in view.owners.values() if job in (owner.logs or {})]
    if node is None and holders:
        node = holders[0].name
    owner = view.owners.get(node or "")
    if owner is None or owner.logs is None:
        stale = [holder.name for holder in holders if holder.name != node]
        older = f"; the log of an older run is on {', '.join(stale)}" if stale else ""
        return LogRow(job, node, LogEnd.NOT_SEEN, (), False, (note or f"{node} could not be read") + older)
    cached_lines = owner.logs.get(job, ())
    lines = tuple(full_log) if full_log is not None else cached_lines
    if not lines:
        return LogRow(job, node, LogEnd.NONE, (), True, note or f"no run has been logged on {node}")
    failed = ended_with_error(lines)
    end = LogEnd.OPEN if failed is None else LogEnd.ERROR if failed else LogEnd.OK
    shown = lines if single_job else lines[-SHOWN_LINES:]
    return LogRow(job, node, end, shown, full_log is not None, note)


def _cluster_findings(facts: ClusterFacts, members: Membership) -> list[Finding]:
    """Return the findings about nodes, quorum and clocks that are needed to understand the replication findings."""
    findings = [
        *quorum_findings(facts, members),
        *unreachable_node_findings(facts, members),
        *corosync_findings(facts),
        *node_findings(facts),
    ]
    return [finding for finding in findings if finding.code.startswith(_CLUSTER_CODE_PREFIXES)]


def _findings(
    facts: ClusterFacts,
    members: Membership,
    view: ReplicationView,
    rows: Sequence[JobRow],
    rpo_seconds: float | None,
) -> tuple[Finding, ...]:
    ha = build_ha_model(facts, members) if any(node.ha is not None for node in facts.responding_nodes) else None
    power_on = tuple(power_on_findings(facts))
    explained = _explained_by_nodes(facts, view, power_on)
    about_jobs = (*job_findings(view, rows, rpo_seconds=rpo_seconds), *configuration_findings(view))
    return sort_by_severity(
        [
            *file_findings(facts, members, view),
            *source_findings(facts),
            *power_on,
            *(finding for finding in about_jobs if (finding.code, finding.subject) not in explained),
            *coverage_findings(
                view, ha, allowed_nodes_by_sid(ha) if ha else {}, facts.cluster or facts.here or "cluster"
            ),
        ]
    )


def _explained_by_nodes(
    facts: ClusterFacts, view: ReplicationView, power_on: Sequence[Finding]
) -> set[tuple[str, str]]:
    """Return the codes and subjects of the findings that follow from a recovery or a reinstallation.

    That cause has its own finding. Their fixes, such as running a job or powering on its target, would contradict it.
    """
    left_on = {(vmid, finding.subject) for finding in power_on for vmid in finding.affected}
    explained = {(code.code, finding.subject) for finding in power_on for code in _CONSEQUENCES}
    for job in view.jobs:
        if (str(job.guest), job.source) in left_on:
            explained.add((GUEST_NOT_AT_JOB_SOURCE, job.id))
        if (str(job.guest), job.target) in left_on or view.node_of(job.guest) in reinstalled_nodes(facts):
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
