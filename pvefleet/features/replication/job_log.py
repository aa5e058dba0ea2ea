"""Build the report of ``replication.log``."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.features.replication.log_lines import ended_with_error
from pvefleet.features.replication.report import LogEnd, LogRow, ReplicationLogReport
from pvefleet.features.reporting.fields import cluster_name
from pvefleet.model.cluster import Cluster
from pvefleet.model.replicas.jobs import ReplicationView
from pvefleet.model.unread_sources import require_read, timeout_findings

_SHOWN_LINES = 6
"""The number of lines shown per log when the logs of all jobs are printed."""


def log_owner(cluster: Cluster, job: str) -> str | None:
    """Return the node that runs *job*; None if no node does, or if the guest list could not be read."""
    view = cluster.replication
    known, holders = view.jobs_by_id, _nodes_with_log(view, job)
    if job not in known and not holders:
        require_read(cluster, "replication.jobs")
        names = ", ".join(sorted(known)[:12]) or "none"
        raise UsageError(f"replication job {job!r} does not exist", hint=f"existing jobs: {names}")
    return view.node_of(int(job.partition("-")[0])) or next(iter(holders), None)


def replication_log(cluster: Cluster, *, job: str = "", full_log: Sequence[str] | None = None) -> ReplicationLogReport:
    """Build the ``replication.log`` report: the last lines of every job's log, or only the log of *job*.

    *full_log* is the complete log of that job, if it was read.
    """
    view = cluster.replication
    names = [configured.id for configured in view.jobs]
    if view.file is None:
        names = sorted({name for owner in view.owners.values() for name in owner.logs or {}})
    if job:
        log_owner(cluster, job)
        names = [job]
    logs = tuple(_log_row(view, name, full_log, single_job=bool(job)) for name in names)
    log_unknown = job and logs[0].end is LogEnd.NOT_SEEN
    unread = tuple(dict.fromkeys(timeout_findings(cluster, ())))
    code = ExitCode.WARNING if unread else ExitCode.OK
    if log_unknown or not cluster.responding_nodes:
        code = ExitCode.NO_NODE_READ
    return ReplicationLogReport(cluster_name(cluster), cluster.taken_at, cluster.here, logs, code, unread)


def _nodes_with_log(view: ReplicationView, job: str) -> list[str]:
    return [owner.name for owner in view.owners.values() if job in (owner.logs or {})]


def _log_row(view: ReplicationView, job: str, full_log: Sequence[str] | None, *, single_job: bool) -> LogRow:
    node, note = view.node_of(int(job.partition("-")[0])) or None, ""
    holders = _nodes_with_log(view, job)
    if not node:
        note = "the guest list could not be read" if not view.guests.is_read else "the guest does not exist"
        node = next(iter(holders), None)
    owner = view.owners.get(node or "")
    if owner is None or owner.logs is None:
        stale = [holder for holder in holders if holder != node]
        older = f"; the log of an older run is on {', '.join(stale)}" if stale else ""
        return LogRow(job, node, LogEnd.NOT_SEEN, (), False, (note or f"{node} could not be read") + older)
    lines = owner.logs.get(job, ()) if full_log is None else tuple(full_log)
    if not lines:
        return LogRow(job, node, LogEnd.NONE, (), True, note or f"no run has been logged on {node}")
    end = {None: LogEnd.OPEN, True: LogEnd.ERROR, False: LogEnd.OK}[ended_with_error(lines)]
    shown = lines if single_job else lines[-_SHOWN_LINES:]
    return LogRow(job, node, end, shown, full_log is not None, note)
