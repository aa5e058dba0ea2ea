"""Findings for replication jobs that fail, are overdue or can never run, and for differences in replication.cfg."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import datetime
from typing import TYPE_CHECKING

from parsers.replication_cfg import ReplicationJob
from pvefleet.core.advice import Fix, manual_step, pvefleet_step, remark
from pvefleet.core.failure import Failure, ObjectKind
from pvefleet.core.failure_reason import without_long_lists
from pvefleet.core.finding import Finding
from pvefleet.core.findings.replication import (
    GUEST_NOT_AT_JOB_SOURCE,
    JOB_BEING_REMOVED,
    JOB_CAN_NEVER_RUN,
    JOB_DISABLED,
    JOB_FROM_UNLISTED_NODE,
    JOB_REMOVAL_STUCK,
    JOB_WITHOUT_GUEST,
    JOB_WITHOUT_SOURCE,
    JOBS_DIFFER,
    JOBS_UNKNOWN,
    NO_REPLICA_YET,
    REPLICA_DATED_IN_FUTURE,
    REPLICA_OLDER_THAN_RPO,
    REPLICA_OLDER_THAN_TWICE_RPO,
    REPLICATION_FAILED,
    REPLICATION_KEEPS_FAILING,
    REPLICATION_OVERDUE,
    REPLICATION_STALLED,
    REPLICATION_STATE_UNKNOWN,
    REPLICATION_TARGET_OFFLINE,
    SCHEDULE_MISLEADING,
)
from pvefleet.core.formatting import count, span, utc_time
from pvefleet.core.grouping import grouped
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.replicas.coverage import free_replica_target
from pvefleet.features.guests.replicas.lost_disks import datasets_of_guest, lost_disk_findings, without_disks
from pvefleet.features.replication.report import JobRow, JobState, NextRun
from pvefleet.features.replication.rows import try_parse_schedule, why_job_cannot_run
from pvefleet.features.replication.schedule_description import never_occurs, schedule_pitfalls
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.nodes.health import unread_source_findings
from pvefleet.model.replicas.jobs import JobPlace, ReplicationView, effective_target, schedule_of

if TYPE_CHECKING:
    from pvefleet.features.guests.placement.fit import Obstacle

REMOVAL_SECONDS = 900
"""Seconds after which a pending removal is considered stuck. The scheduler normally needs a minute or two."""
_PERSISTENT_FAILURES = 3
"""The number of consecutive failures from which a job is not expected to recover by itself."""
_CLOCK_TOLERANCE = 5.0
_CRITICAL_RPO_FACTOR = 2
"""The multiple of the RPO beyond which an old replica is no longer treated as a mere delay."""

_WRONG_SCHEDULE = (pvefleet_step("Correct the schedule", TaskCall("replication.schedule {subject} */15")),)
_WRONG_TARGET = (
    remark("A job's target cannot be changed"),
    pvefleet_step("Remove the job before you create it again", TaskCall("replication.delete {subject} --forget")),
)
_TARGET_REMOVED = (
    pvefleet_step(
        "Remove the job, because {node} has left the cluster", TaskCall("replication.delete {subject} --forget")
    ),
)
_CHECK_NODES = pvefleet_step("Check the nodes", TaskCall("cluster.status"))
_TARGET_OFFLINE = (remark("The job cannot run until {node} is back online"), _CHECK_NODES)
_SOURCE_NOT_QUORATE = (remark("The job cannot run until its source node is quorate"), _CHECK_NODES)
_SOURCE_UNREAD = (remark("The job's source node could not be read"), _CHECK_NODES)
_RUN_IN_PROGRESS = (
    manual_step("Wait for the run that is in progress"),
    pvefleet_step("Show its log", TaskCall("replication.log --job {subject}")),
)
_WAIT_FOR_RUN = (
    pvefleet_step("Wait for the run that is in progress", TaskCall("cluster.status --watch 10")),
    replace(_RUN_IN_PROGRESS[-1], text="show its log", condition="If it takes long"),
)
_BOOT_SECONDS = 60
_FIRST_ROUND_SECONDS = 180
_WAIT_FOR_SCHEDULER = (
    pvefleet_step(
        "After a boot or a change to the jobs, wait for the scheduler", TaskCall("cluster.status --watch 10")
    ),
)
_RUN_AGAIN = pvefleet_step("Then run the job", TaskCall("replication.run {subject}"))
_RUN_NOW = replace(_RUN_AGAIN, text="Run the job again")
_RUN_WITH_CHECK = replace(_RUN_AGAIN, text="Run the job; its plan first checks the volumes on the target")
_RETRY = replace(_RUN_AGAIN, text="run the job again", condition="If the logged error was temporary")
_KEEP_DISABLED = (
    manual_step("Keep the job disabled until {node} is back, because {node} may have unreplicated data"),
    _CHECK_NODES,
)


def file_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding if replication.cfg could not be read, or if its copies differ within a partition."""
    readings = [
        (node.name, node.replication_jobs) for node in cluster.responding_nodes if node.replication_jobs.was_polled
    ]
    if readings and cluster.replication.file is None:
        evidence = [f"{name}: {jobs.problem.message}" for name, jobs in readings if jobs.problem]
        yield JOBS_UNKNOWN.finding(
            cluster.subject, "replication.cfg could not be read on any node", evidence, node=readings[0][0]
        )
    for partition in cluster.membership.partitions:
        digests: dict[str, dict[str, str]] = defaultdict(dict)
        for name, jobs in readings:
            if name in partition.viewers and jobs.is_read:
                digests[jobs.value.digest][name] = f"{name} ({count(len(jobs.value.jobs), 'job')})"
        if len(digests) > 1:
            evidence = [f"identical on {', '.join(names.values())}" for names in digests.values()]
            message = "the nodes' copies of replication.cfg differ"
            # The copy that the fewest nodes have is the one most likely to be outdated.
            fewest = min(reversed([list(names) for names in digests.values()]), key=len)
            yield JOBS_DIFFER.finding(cluster.name or "cluster", message, evidence, node=fewest[0])


def source_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield the replication sources that could not be read, unless a pmxcfs finding already explains that."""
    for node in cluster.responding_nodes:
        yield from unread_source_findings(node, node.replication_readings)


def configuration_findings(cluster: Cluster, view: ReplicationView) -> Iterator[Finding]:
    """Yield the problems that are evident from replication.cfg and the guest list alone."""
    for job in view.jobs:
        node = view.node_of(job.guest) or None
        if view.guests.is_read and node is None:
            message = f"replication job {job.id} belongs to guest {job.guest}, which does not exist"
            yield JOB_WITHOUT_GUEST.finding(job.id, message, [_config_line(job)])
            continue
        reason = why_job_cannot_run(view, job, node)
        if reason and not job.disabled and job.remove_job is None:
            message = f"replication job {job.id} can never run: {reason}"
            wrong_target = job.target == node or (view.nodes is not None and job.target not in view.nodes)
            fix: Fix = (*_replica_elsewhere(cluster, job), *_WRONG_TARGET) if wrong_target else _WRONG_SCHEDULE
            yield JOB_CAN_NEVER_RUN.finding(job.id, message, [_config_line(job)], fix=fix)
        if job.source is None:
            fix = () if node else (pvefleet_step("Find out which node the guest is on", TaskCall("guest.list")),)
            message = f"replication job {job.id} has no source node in replication.cfg"
            yield JOB_WITHOUT_SOURCE.finding(
                job.id, message, [_config_line(job)], fix=fix, node=node or "", name=node or ""
            )
        elif node is not None and job.source != node and not (job.disabled and job.target == node):
            message = f"guest {job.guest} is on {node}, but replication job {job.id} has {job.source} as its source"
            yield GUEST_NOT_AT_JOB_SOURCE.finding(job.id, message, [_config_line(job)])
        if job.remove_job is not None:
            yield _removal_finding(view, job, job.remove_job)
        elif job.disabled:
            target = effective_target(view, job)
            message = f"replication job {job.id} to {target} is disabled"
            fix = ()
            if view.nodes is not None and target not in view.nodes:
                fix = (*_replica_elsewhere(cluster, job), *_TARGET_REMOVED)
            elif _is_offline(view, target) or _is_isolated(view, target):
                fix = (*_KEEP_DISABLED, *_replica_elsewhere(cluster, job, condition="If {node} stays down for long"))
            yield JOB_DISABLED.finding(job.id, message, [_config_line(job)], fix=fix, node=target)
    yield from _schedule_findings(view)


def _replica_elsewhere(cluster: Cluster, job: ReplicationJob, condition: str = "") -> Fix:
    """Return the step that gives the job's guest a replica again, if it has lost its last one and a node is free."""
    if not (node := free_replica_target(with_advice_facts(cluster).replication, job.guest)):
        return ()
    text = f"{'give' if condition else 'Give'} guest {job.guest} a new replica on {node}"
    return (pvefleet_step(text, TaskCall("replication.create", job.guest, node), condition=condition),)


def _config_line(job: ReplicationJob) -> str:
    source = f" source {job.source}" if job.source else ""
    return f"replication.cfg: target {job.target}{source} schedule {schedule_of(job)}"


def _removal_finding(view: ReplicationView, job: ReplicationJob, mark: str) -> Finding:
    changed = view.file.changed_at if view.file else None
    age = view.clock - changed if changed is not None else 0.0
    if age > REMOVAL_SECONDS:
        evidence = [f"replication.cfg was last changed {span(age)} ago and contains remove_job {mark}"]
        message = f"replication job {job.id} has been marked for removal for at least {span(age)}"
        return JOB_REMOVAL_STUCK.finding(job.id, message, evidence)
    replica_outcome = "its replica is kept" if mark == "local" else "its replica will be deleted"
    return JOB_BEING_REMOVED.finding(job.id, f"replication job {job.id} is being removed; {replica_outcome}")


def _schedule_findings(view: ReplicationView) -> Iterator[Finding]:
    """Yield one finding for each misleading schedule, covering all jobs that use it."""
    by_schedule = grouped(
        (schedule_of(job), job.id) for job in view.jobs if not job.disabled and job.remove_job is None
    )
    for text, jobs in by_schedule.items():
        schedule = try_parse_schedule(text)
        pitfalls = schedule_pitfalls(schedule) if schedule and not never_occurs(schedule) else ()
        if pitfalls:
            more = f" and {len(jobs) - 1} more" if len(jobs) > 1 else ""
            message = f"the schedule {text} of replication job {jobs[0]}{more} may not run when you expect"
            yield SCHEDULE_MISLEADING.finding(jobs[0], message, pitfalls, schedule=text)


def job_findings(
    cluster: Cluster, view: ReplicationView, rows: Sequence[JobRow], *, rpo_seconds: float | None
) -> Iterator[Finding]:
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
    yield from _failure_findings(cluster, view, rows)
    yield from _overdue_findings(cluster, view, rows)
    moved = {job.id for job in view.jobs if job.source not in (None, view.node_of(job.guest))}
    for row in rows:
        # A job that is about to be reversed has no state yet. configuration_findings() advises disabling it.
        if row.state is JobState.NEVER and row.source is not None and row.job not in moved:
            running = ["the first run is in progress"] if row.running else []
            target = view.owners.get(row.target)
            copied = target is not None and any(datasets_of_guest(target.replication_snapshots or (), row.guest))
            action = "updated the existing replica" if copied else "created a replica"
            message = f"replication job {row.job} has not {action} on {row.target} yet"
            fix: Fix = _cannot_run_now(view, row)
            yield NO_REPLICA_YET.finding(row.job, message, running, fix=fix, node=row.target)
        lag = row.lag_seconds
        if lag is not None and lag < -_CLOCK_TOLERANCE:
            message = f"the last run of {_job_name(row)} is dated {span(-lag)} ahead of the clock of {row.source}"
            yield REPLICA_DATED_IN_FUTURE.finding(row.job or str(row.guest), message, node=row.source or "")
        if rpo_seconds is not None and lag is not None and lag > rpo_seconds:
            message = (
                f"{_job_name(row)}: the replica on {row.target} is {span(lag)} old, "
                f"which exceeds the RPO of {span(rpo_seconds)}"
            )
            code = REPLICA_OLDER_THAN_TWICE_RPO if lag > _CRITICAL_RPO_FACTOR * rpo_seconds else REPLICA_OLDER_THAN_RPO
            fix = _SOURCE_UNREAD if row.state is JobState.NOT_SEEN else _cannot_run_now(view, row)
            yield code.finding(row.job or str(row.guest), message, fix=fix, node=row.target)
    yield from _unknown_state_findings(view, rows)


def _cannot_run_now(view: ReplicationView, row: JobRow) -> Fix:
    """Return the fix for a job that ``replication.run`` would not start now, or else no steps."""
    if (owner := view.owners.get(row.source or "")) and not owner.quorate:
        return _SOURCE_NOT_QUORATE
    if row.target_online is False:
        return _TARGET_OFFLINE
    if row.state is JobState.DISABLED:
        return JOB_DISABLED.fix
    if row.running and row.state is JobState.NEVER:
        return _WAIT_FOR_RUN
    return _RUN_IN_PROGRESS if row.running else ()


def _is_offline(view: ReplicationView, node: str) -> bool:
    """Return whether *node* was not read, and is a corosync member for none of the nodes that were."""
    if view.is_config_only:
        return False
    return node not in view.owners and not any(node in (owner.members or ()) for owner in view.owners.values())


def _is_isolated(view: ReplicationView, node: str) -> bool:
    return any(owner.quorate and node not in (owner.members or ()) for owner in view.owners.values())


def _has_missed_target_once(cluster: Cluster, row: JobRow) -> bool:
    is_ssh_failure = "/usr/bin/ssh" in row.error and row.error.rstrip().endswith("exit code 255")
    return is_ssh_failure and row.fail_count == 1 and cluster.is_quorate_member(row.target)


def _has_target_booted_since(cluster: Cluster, view: ReplicationView, row: JobRow) -> bool:
    owner, machine = view.owners.get(row.source or ""), cluster.machines.get(row.target)
    state = owner.states.get((row.guest, row.target)) if owner and owner.states else None
    return (
        state is not None
        and machine is not None
        and 0 < state.last_try < machine.clock - machine.uptime + _BOOT_SECONDS
    )


def _failure_findings(cluster: Cluster, view: ReplicationView, rows: Sequence[JobRow]) -> Iterator[Finding]:
    waiting: dict[str, list[JobRow]] = defaultdict(list)
    for row in rows:
        if row.state is not JobState.FAILING or row.fail_count is None:
            continue
        if row.next is NextRun.TARGET_BACK:
            waiting[row.target].append(row)
            continue
        reason = without_long_lists(row.reason or "")
        evidence = [line for line in row.error.splitlines()[:2] if line.strip() != reason] + list(row.log)
        evidence.append(_age(row))
        times = "once" if row.fail_count == 1 else f"{row.fail_count} times in a row"
        message = f"{_job_name(row)} from {row.source} to {row.target} has failed {times}: {reason}"
        kind = REPLICATION_KEEPS_FAILING if row.fail_count >= _PERSISTENT_FAILURES else REPLICATION_FAILED
        read_log, *alternatives = kind.fix
        was_target_away = _has_target_booted_since(cluster, view, row) or _has_missed_target_once(cluster, row)
        if _cannot_run_now(view, row):
            fix: Fix = _WAIT_FOR_RUN if row.running and was_target_away else ()
        elif cause := _cause(cluster, row):
            evidence.insert(0, cause.as_cause_of(row.reason or ""))
            fix = (*cause.fix, _RUN_AGAIN)
        elif was_target_away:
            fix = (
                remark(f"{row.target} may have been away at that time, and responds now"),
                _RUN_NOW,
                replace(read_log, text="read its log", condition="If it fails again"),
            )
        elif "No common base snapshot" in (row.reason or ""):
            # The blocking volume may have been renamed since.
            fix = (_RUN_WITH_CHECK, read_log, *alternatives)
        else:
            fix = (read_log, _RETRY, *alternatives)
        finding = kind.finding(row.job or str(row.guest), message, evidence, fix=fix, node=row.target)
        nodes = tuple(filter(None, (row.source, row.target)))
        yield replace(finding, failure=Failure(ObjectKind.STORAGE, "", nodes, (row.error, *row.log)))
    for target, jobs in waiting.items():
        evidence = [f"{row.job or row.guest} from {row.source}: {_age(row)}" for row in jobs]
        message = f"{count(len(jobs), 'replication job')} cannot run until target node {target} is back online"
        yield REPLICATION_TARGET_OFFLINE.finding(target, message, evidence, job=jobs[0].job)


def _cause(cluster: Cluster, row: JobRow) -> Obstacle | None:
    # A healthy cluster.status does not pay for this import.
    from pvefleet.features.guests.placement.fit import joined_obstacle
    from pvefleet.features.guests.placement.prerequisites import replication_obstacles

    if not (row.job and row.source):
        return None
    return joined_obstacle(replication_obstacles(with_advice_facts(cluster), JobPlace(row.job, row.source, row.target)))


def _age(row: JobRow) -> str:
    return "no replica exists" if row.lag_seconds is None else f"the replica is {span(row.lag_seconds)} old"


def _job_name(row: JobRow) -> str:
    return f"replication job {row.job}" if row.job else f"replication of guest {row.guest}"


def _last_sync(row: JobRow) -> str:
    """Return the time of the last successful run in UTC, which views convert to the operator's time zone."""
    try:
        return utc_time(datetime.fromisoformat(row.last_sync or "").timestamp())
    except ValueError:
        return row.last_sync or "unknown"


def _is_before_first_round(cluster: Cluster, view: ReplicationView, source: str) -> bool:
    """Check that *source* has just booted, or that a job may just have been enabled."""
    machine, changed = cluster.machines.get(source), view.file.changed_at if view.file else None
    if machine and machine.uptime < _FIRST_ROUND_SECONDS:
        return True
    return changed is not None and 0 <= view.clock - changed < _FIRST_ROUND_SECONDS


def _overdue_findings(cluster: Cluster, view: ReplicationView, rows: Sequence[JobRow]) -> Iterator[Finding]:
    live_states = (JobState.OK, JobState.LATE, JobState.FAILING)
    live = grouped((row.source, row) for row in rows if row.source is not None and row.state in live_states)
    for source, jobs in live.items():
        late = [row for row in jobs if row.state is JobState.LATE]
        owner = view.owners.get(source)
        if not late or (owner and owner.quorate is False):
            continue
        fix = _WAIT_FOR_SCHEDULER if _is_before_first_round(cluster, view, source) else ()
        if len(late) == len(jobs) > 1:
            evidence = [f"{row.job} to {row.target}: {_age(row)}" for row in late]
            message = f"all {len(late)} replication jobs of {source} are overdue"
            yield REPLICATION_STALLED.finding(source, message, evidence, fix=fix)
            continue
        for row in late:
            evidence = [f"schedule {row.schedule}: {row.meaning}", f"last successful run: {_last_sync(row)}"]
            if row.running:
                evidence.append("a run is in progress")
            message = f"replication job {row.job} from {source} to {row.target} is overdue: {_age(row)}"
            yield REPLICATION_OVERDUE.finding(row.job, message, evidence, fix=fix, node=source)


def _unknown_state_findings(view: ReplicationView, rows: Sequence[JobRow]) -> Iterator[Finding]:
    hidden: dict[str, list[str]] = defaultdict(list)
    for row in rows:
        if row.state is JobState.NOT_SEEN and row.job and row.source is not None:
            known = f": {_age(row)}" if row.lag_seconds is not None else ""
            hidden[row.source].append(f"{row.job} to {row.target}{known}")
    for source, jobs in hidden.items():
        code = REPLICATION_STATE_UNKNOWN if source in view.listed else JOB_FROM_UNLISTED_NODE
        message = f"the state of {count(len(jobs), 'replication job')} on {source} could not be read"
        yield code.finding(source, message, jobs)
