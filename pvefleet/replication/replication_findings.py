"""Findings for replication jobs that fail, are overdue or can never run, and for differences in replication.cfg."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import Any

from parsers.replication_cfg import ReplicationJob
from pvefleet.cluster.membership import Membership
from pvefleet.cluster.node_health import unanswered
from pvefleet.cluster.replication import JobRow, JobState, NextRun
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import count, span
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.findings.replication import (
    COPY_FAR_TOO_OLD,
    COPY_FROM_FUTURE,
    COPY_TOO_OLD,
    GUEST_NOT_AT_JOB_SOURCE,
    JOB_BEING_REMOVED,
    JOB_CANNOT_RUN,
    JOB_DISABLED,
    JOB_FROM_UNLISTED_NODE,
    JOB_NOT_REMOVABLE,
    JOB_WITHOUT_GUEST,
    JOB_WITHOUT_SOURCE,
    JOBS_DIFFER,
    JOBS_UNSEEN,
    NO_COPY_YET,
    REPLICATION_FAILED,
    REPLICATION_KEEPS_FAILING,
    REPLICATION_LATE,
    REPLICATION_STANDS_STILL,
    REPLICATION_UNSEEN,
    REPLICATION_WAITS_FOR_NODE,
    SCHEDULE_MISLEADING,
)
from pvefleet.guests.lost_disks import lost_disk_findings, of_guest, without_disks
from pvefleet.guests.replication_view import ReplicationView, schedule_of
from pvefleet.replication.replication_rows import cannot_run, understood
from pvefleet.replication.schedule_words import never_occurs, traps

REMOVAL_SECONDS = 900
"""Seconds after which a pending removal is considered stuck. The scheduler normally needs a minute or two."""
_OFTEN = 3
"""The number of consecutive failures from which a job is not expected to recover by itself."""
_CLOCK_SECONDS = 5.0
_FAR_BEYOND = 2
"""The multiple of the RPO beyond which an old replica is no longer treated as a mere delay."""


def file_findings(facts: ClusterFacts, members: Membership, view: ReplicationView) -> Iterator[Finding]:
    """Yield a finding if replication.cfg could not be read, or if its copies differ within a partition."""
    readings = [(node.name, node.replication.jobs) for node in facts.responding_nodes if node.replication]
    if readings and view.file is None:
        evidence = [f"{name}: {jobs.problem.message}" for name, jobs in readings if jobs.problem]
        subject = facts.cluster or facts.here or "cluster"
        yield JOBS_UNSEEN.finding(
            subject, "replication.cfg could not be read on any node", evidence, node=readings[0][0]
        )
    for partition in members.partitions:
        digests: dict[str, dict[str, str]] = defaultdict(dict)
        for name, jobs in readings:
            if name in partition.viewers and jobs.value is not None:
                digests[jobs.value.digest][name] = f"{name} ({count(len(jobs.value.jobs), 'job')})"
        if len(digests) > 1:
            evidence = [f"identical on {', '.join(names.values())}" for names in digests.values()]
            message = "the nodes' copies of replication.cfg differ"
            # The copy that the fewest nodes have is the one most likely to be outdated.
            fewest = min(reversed([list(names) for names in digests.values()]), key=len)
            yield JOBS_DIFFER.finding(facts.cluster or "cluster", message, evidence, node=fewest[0])


def source_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield the replication sources that could not be read, unless a pmxcfs finding already explains that."""
    for node in facts.responding_nodes:
        replication = node.replication
        if replication is None:
            continue
        sources: list[Seen[Any]] = [
            replication.jobs,
            replication.states,
            replication.zone,
            replication.running,
            replication.logs,
            replication.storages,
        ]
        # A node without ZFS has no replicas, and older recordings lack these sources.
        sources += [
            reading
            for reading in (replication.held, replication.disks)
            if reading.kind not in (ProblemKind.ABSENT, ProblemKind.NOT_READ)
        ]
        yield from unanswered(node, sources)


def configuration_findings(view: ReplicationView) -> Iterator[Finding]:
    """Yield the problems that are evident from replication.cfg and the guest list alone."""
    for job in view.jobs:
        node = view.node_of(job.guest) or None
        if view.guests is not None and node is None:
            message = f"replication job {job.id} belongs to guest {job.guest}, which does not exist"
            yield JOB_WITHOUT_GUEST.finding(job.id, message, [_says(job)])
            continue
        reason = cannot_run(view, job, node)
        if reason and not job.disabled and job.remove_job is None:
            yield JOB_CANNOT_RUN.finding(job.id, f"replication job {job.id} can never run: {reason}", [_says(job)])
        if job.source is None:
            fix = "" if node else "Find out which node the guest is on: `pvefleet guest.list`"
            message = f"replication job {job.id} has no source node in replication.cfg"
            yield JOB_WITHOUT_SOURCE.finding(job.id, message, [_says(job)], fix=fix, node=node or "", name=node or "")
        elif node is not None and job.source != node:
            message = f"guest {job.guest} is on {node}, but replication job {job.id} has {job.source} as its source"
            yield GUEST_NOT_AT_JOB_SOURCE.finding(job.id, message, [_says(job)])
        if job.remove_job is not None:
            yield _removal(view, job, job.remove_job)
        elif job.disabled:
            yield JOB_DISABLED.finding(job.id, f"replication job {job.id} to {job.target} is disabled", [_says(job)])
    yield from _schedules(view)


def _says(job: ReplicationJob) -> str:
    source = f" source {job.source}" if job.source else ""
    comment = f", comment: {job.comment}" if job.comment else ""
    return f"replication.cfg: target {job.target}{source} schedule {schedule_of(job)}{comment}"


def _removal(view: ReplicationView, job: ReplicationJob, how: str) -> Finding:
    changed = view.file.changed_at if view.file else None
    age = view.clock - changed if changed is not None else 0.0
    if age > REMOVAL_SECONDS:
        evidence = [f"replication.cfg was last changed {span(age)} ago and contains remove_job {how}"]
        message = f"replication job {job.id} has been marked for removal for at least {span(age)}"
        return JOB_NOT_REMOVABLE.finding(job.id, message, evidence)
    replica_outcome = "its replica is kept" if how == "local" else "its replica will be deleted"
    return JOB_BEING_REMOVED.finding(job.id, f"replication job {job.id} is being removed; {replica_outcome}")


def _schedules(view: ReplicationView) -> Iterator[Finding]:
    """Yield one finding for each misleading schedule, covering all jobs that use it."""
    by_schedule: dict[str, list[str]] = defaultdict(list)
    for job in view.jobs:
        if not job.disabled and job.remove_job is None:
            by_schedule[schedule_of(job)].append(job.id)
    for text, jobs in by_schedule.items():
        schedule = understood(text)
        pitfalls = traps(schedule) if schedule and not never_occurs(schedule) else ()
        if pitfalls:
            more = f" and {len(jobs) - 1} more" if len(jobs) > 1 else ""
            message = f"the schedule {text} of replication job {jobs[0]}{more} may not run when you expect"
            yield SCHEDULE_MISLEADING.finding(jobs[0], message, pitfalls, schedule=text)


def job_findings(view: ReplicationView, rows: Sequence[JobRow], *, rpo_seconds: float | None) -> Iterator[Finding]:
    """Yield the problems shown by the job states on the source nodes.

    Consequences of an offline node or of lost quorum are only notes, because their cause has its own finding.
    """
    lost = without_disks(view)
    failing = {
        row.guest: f"replication job {row.job} fails: {row.reason}" for row in rows if row.guest in lost and row.reason
    }
    yield from lost_disk_findings(view, lost.values(), failing)
    # The missing disks already explain why these guests' jobs fail or have not run yet.
    rows = [row for row in rows if row.guest not in lost]
    yield from _failures(rows)
    yield from _late(view, rows)
    for row in rows:
        if row.state is JobState.NEVER and row.source is not None:
            running = ["the first run is in progress"] if row.running else []
            target = view.owners.get(row.target)
            copied = target is not None and any(of_guest(target.held or (), row.guest))
            action = "updated the existing replica" if copied else "created a replica"
            yield NO_COPY_YET.finding(
                row.job, f"replication job {row.job} has not {action} on {row.target} yet", running
            )
        lag = row.lag_seconds
        if lag is not None and lag < -_CLOCK_SECONDS:
            message = f"the last run of {_job_name(row)} is dated {span(-lag)} ahead of the clock of {row.source}"
            yield COPY_FROM_FUTURE.finding(row.job or str(row.guest), message, node=row.source or "")
        if rpo_seconds is not None and lag is not None and lag > rpo_seconds:
            message = (
                f"{_job_name(row)}: the replica on {row.target} is {span(lag)} old, "
                f"which exceeds the RPO of {span(rpo_seconds)}"
            )
            code = COPY_FAR_TOO_OLD if lag > _FAR_BEYOND * rpo_seconds else COPY_TOO_OLD
            yield code.finding(row.job or str(row.guest), message)
    yield from _not_seen(view, rows)


def _failures(rows: Sequence[JobRow]) -> Iterator[Finding]:
    waiting: dict[str, list[JobRow]] = defaultdict(list)
    for row in rows:
        if row.state is not JobState.FAILING or row.fail_count is None:
            continue
        if row.next is NextRun.TARGET_BACK:
            waiting[row.target].append(row)
            continue
        evidence = [line for line in row.error.splitlines()[:2] if line.strip() != row.reason] + list(row.log)
        evidence.append(_age(row))
        times = "once" if row.fail_count == 1 else f"{row.fail_count} times in a row"
        message = f"{_job_name(row)} from {row.source} to {row.target} has failed {times}: {row.reason}"
        kind = REPLICATION_KEEPS_FAILING if row.fail_count >= _OFTEN else REPLICATION_FAILED
        yield kind.finding(row.job or str(row.guest), message, evidence)
    for target, jobs in waiting.items():
        evidence = [f"{row.job or row.guest} from {row.source}: {_age(row)}" for row in jobs]
        message = f"{count(len(jobs), 'replication job')} cannot run until target node {target} is back online"
        yield REPLICATION_WAITS_FOR_NODE.finding(target, message, evidence, job=jobs[0].job)


def _age(row: JobRow) -> str:
    return "no replica exists" if row.lag_seconds is None else f"the replica is {span(row.lag_seconds)} old"


def _job_name(row: JobRow) -> str:
    return f"replication job {row.job}" if row.job else f"replication of guest {row.guest}"


def _last_sync(row: JobRow) -> str:
    """Return the time of the last successful run in UTC, which views convert to the operator's time zone."""
    try:
        return f"{datetime.fromisoformat(row.last_sync or '').astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"
    except ValueError:
        return row.last_sync or "unknown"


def _late(view: ReplicationView, rows: Sequence[JobRow]) -> Iterator[Finding]:
    live: dict[str, list[JobRow]] = defaultdict(list)
    for row in rows:
        if row.source is not None and row.state in (JobState.OK, JobState.LATE, JobState.FAILING):
            live[row.source].append(row)
    for source, jobs in live.items():
        late = [row for row in jobs if row.state is JobState.LATE]
        owner = view.owners.get(source)
        if not late or (owner and owner.quorate is False):
            continue
        if len(late) == len(jobs) > 1:
            evidence = [f"{row.job} to {row.target}: {_age(row)}" for row in late]
            message = f"all {len(late)} replication jobs of {source} are overdue"
            yield REPLICATION_STANDS_STILL.finding(source, message, evidence)
            continue
        for row in late:
            evidence = [f"schedule {row.schedule}: {row.meaning}", f"last successful run: {_last_sync(row)}"]
            if row.running:
                evidence.append("a run is in progress")
            message = f"replication job {row.job} from {source} to {row.target} is overdue: {_age(row)}"
            yield REPLICATION_LATE.finding(row.job, message, evidence, node=source)


def _not_seen(view: ReplicationView, rows: Sequence[JobRow]) -> Iterator[Finding]:
    hidden: dict[str, list[str]] = defaultdict(list)
    for row in rows:
        if row.state is JobState.NOT_SEEN and row.job and row.source is not None:
            known = f": {_age(row)}" if row.lag_seconds is not None else ""
            hidden[row.source].append(f"{row.job} to {row.target}{known}")
    for source, jobs in hidden.items():
        code = REPLICATION_UNSEEN if source in view.listed else JOB_FROM_UNLISTED_NODE
        message = f"the state of {count(len(jobs), 'replication job')} on {source} could not be read"
        yield code.finding(source, message, jobs)
