"""Build the report of ``replication.list``."""

from __future__ import annotations

from pvefleet.core.findings.replication import JOB_BEING_REMOVED, JOB_DISABLED, JOB_REMOVAL_STUCK
from pvefleet.features.replication.findings import configuration_findings, file_findings
from pvefleet.features.replication.report import ConfiguredJob, ReplicationListReport
from pvefleet.features.replication.rows import try_parse_schedule
from pvefleet.features.replication.schedule_description import describe_schedule, schedule_pitfalls
from pvefleet.features.reporting.fields import common_fields
from pvefleet.model.cluster import Cluster
from pvefleet.model.nodes.unreachable import unreachable_node_findings
from pvefleet.model.replicas.jobs import schedule_of

_SHOWN_IN_TABLE = frozenset({JOB_BEING_REMOVED, JOB_DISABLED, JOB_REMOVAL_STUCK})
"""Findings that ``replication.list`` omits because its table already shows the same information."""


def replication_list(cluster: Cluster) -> ReplicationListReport:
    """Build the ``replication.list`` report: the configured jobs, and problems with their configuration."""
    view = cluster.replication
    config_findings = [*file_findings(cluster), *configuration_findings(cluster, view)]
    findings = [
        *unreachable_node_findings(cluster, cluster.membership),
        *(finding for finding in config_findings if finding.code not in _SHOWN_IN_TABLE),
    ]
    jobs = []
    for job in view.jobs:
        schedule = try_parse_schedule(schedule_of(job))
        node, kind = view.guests.or_else({}).get(job.guest, (None, None))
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
    return ReplicationListReport(**common_fields(cluster, findings), seen_by=view.read_from, jobs=tuple(jobs))
