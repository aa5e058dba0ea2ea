"""Build the report of ``replication.status`` for a cluster model, and read its findings and rows."""

from __future__ import annotations

from pvefleet.features.replication.report import JobRow, ReplicationReport
from pvefleet.features.replication.status import replication_report
from tests.support.in_memory.world import World


def codes_and_subjects(report: ReplicationReport) -> list[tuple[str, str]]:
    return [(finding.code, finding.subject) for finding in report.findings]


def rows_by_job(report: ReplicationReport) -> dict[str, JobRow]:
    return {row.job: row for row in report.jobs}


def make_replication_report(world: World) -> ReplicationReport:
    return replication_report(world.replication())
