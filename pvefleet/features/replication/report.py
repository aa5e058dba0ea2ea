"""The reports of ``replication.status``, ``replication.list``, ``replication.log`` and ``explain-schedule``."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum

from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding
from pvefleet.core.report import ClusterReport


class JobState(StrEnum):
    """The state of a replication job. If several states apply, the first one in this list is used."""

    ORPHAN = "orphan"
    """The guest does not exist, so no node runs or removes the job."""
    REMOVING = "removing"
    """The job is marked for removal and waits for the guest's owner to remove it."""
    DISABLED = "disabled"
    CANNOT_RUN = "cannot-run"
    """The job can never run with its configured target or schedule."""
    NOT_SEEN = "not-seen"
    """The source node or its job state was not read, so the source does not report the replica's age."""
    FAILING = "failing"
    """The last run failed."""
    NEVER = "never"
    """The job has never succeeded, so there is no replica."""
    LATE = "late"
    """A run is overdue: the replica is older than the schedule allows."""
    OK = "ok"


class NextRun(StrEnum):
    """When a job runs next."""

    AT = "at"
    """At a scheduled time."""
    DUE = "due"
    """Now. The job waits for the scheduler, which runs one job at a time."""
    RUNNING = "running"
    TARGET_BACK = "when-target-returns"
    """The job has failed and its target is offline. The scheduler waits for the target to return."""
    QUORATE = "when-quorate"
    """The source node is not quorate. Its scheduler runs no jobs until it is."""
    NEVER = "never"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class JobRow:
    """A replication job, according to the files on its source node.

    Attributes:
        job: the job ID; empty if only the source's job state was read, but not the job configuration.
        guest: the guest's ID.
        type: ``qemu`` or ``lxc``; None if the guest does not exist or was not read.
        name: the guest's name; empty if it was not read.
        source: the node that owns the guest and runs the job; None if there is no such node.
        target: the node that holds the replica.
        schedule: the calendar event, ``*/15`` by default; None if the job configuration was not read.
        meaning: a description of the schedule; empty if the schedule could not be parsed.
        rate: the rate limit in MB (a million bytes) per second; None if there is no limit.
        comment: always empty. ``replication.list`` has the operator's comment.
        state: see :class:`JobState`.
        running: whether the job is running now; None if unknown.
        last_sync: the start of the last successful run, in ISO 8601 and the source's time zone. The replica holds the
            data as of that time.
        lag_seconds: the replica's age by the source's clock or, if the source was not read, by the target's snapshots.
        period_seconds: the scheduled interval between runs after the last sync.
        next: see :class:`NextRun`.
        next_run: the time of the next run, in ISO 8601 and the source's time zone; None unless ``next`` is ``at`` or
            ``due``.
        duration_seconds: the duration of the last run, successful or not.
        fail_count: the number of failed runs since the last successful one.
        error: the error of the last run, as recorded in the job state.
        reason: the error in one line, taken from the log if the log is more specific.
        log: the log lines that led to the error.
        target_online: whether the source sees the target as a corosync member; None if unknown.
        remove: ``full`` or ``local`` if the job is marked for removal.
        note: one line of information that the state does not convey.
    """

    job: str
    guest: int
    type: str | None
    name: str
    source: str | None
    target: str
    schedule: str | None
    meaning: str
    rate: float | None
    comment: str
    state: JobState
    running: bool | None
    last_sync: str | None
    lag_seconds: float | None
    period_seconds: int | None
    next: NextRun
    next_run: str | None
    duration_seconds: float | None
    fail_count: int | None
    error: str
    reason: str
    log: tuple[str, ...]
    target_online: bool | None
    remove: str | None
    note: str


@dataclass(frozen=True, slots=True)
class JobStateCount:
    """The number of jobs in one state."""

    state: JobState
    jobs: int


@dataclass(frozen=True, slots=True)
class ReplicationSummary:
    """A one-line summary of replication.

    Attributes:
        seen_by: the node from which the job configuration was read; empty if it was not read.
        jobs: the number of jobs; None if replication.cfg was not read.
        states: the number of jobs in each state that occurs.
        oldest_job: the job with the oldest replica; empty if no replica's age is known.
        oldest_seconds: the age of that replica.
    """

    seen_by: str
    jobs: int | None
    states: tuple[JobStateCount, ...]
    oldest_job: str
    oldest_seconds: float | None


@dataclass(frozen=True, slots=True)
class ReplicationReport(ClusterReport):
    """The report of ``replication.status``.

    Attributes:
        summary: a one-line summary.
        jobs: one row per job, grouped by source node.
    """

    scope = "replication"

    summary: ReplicationSummary
    jobs: tuple[JobRow, ...]


@dataclass(frozen=True, slots=True)
class ConfiguredJob:
    """A job as configured in replication.cfg.

    Attributes:
        job, guest, type, target, rate: as in :class:`JobRow`.
        comment: the operator's comment.
        node: the node that owns the guest now; None if the guest does not exist or was not read.
        source: the source node in the file; None if the file names none.
        schedule: the calendar event, ``*/15`` by default.
        meaning: a description of the schedule; empty if the schedule could not be parsed.
        traps: warnings about parts of the schedule that do not mean what they appear to.
        disabled: whether the job is disabled.
        remove: ``full`` or ``local`` if the job is marked for removal.
    """

    job: str
    guest: int
    type: str | None
    node: str | None
    source: str | None
    target: str
    schedule: str
    meaning: str
    traps: tuple[str, ...]
    rate: float | None
    comment: str
    disabled: bool
    remove: str | None


@dataclass(frozen=True, slots=True)
class ReplicationListReport(ClusterReport):
    """The report of ``replication.list``: the configured jobs, and the findings about their configuration.

    Attributes:
        seen_by: the node from which replication.cfg was read; empty if it was not read.
        jobs: one row per job, sorted by ID.
    """

    scope = "replication jobs"

    seen_by: str
    jobs: tuple[ConfiguredJob, ...]

    @property
    def names(self) -> Iterator[str]:
        """The job IDs, which ``-o name`` prints."""
        return (row.job for row in self.jobs)


class LogEnd(StrEnum):
    """How the logged run ended."""

    OK = "ok"
    ERROR = "error"
    OPEN = "open"
    """The log has no final line: the run is still in progress or was interrupted."""
    NONE = "none"
    """The node has no log for the job."""
    NOT_SEEN = "not-seen"
    """The node was not read."""


@dataclass(frozen=True, slots=True)
class LogRow:
    """The log of a job's last run, from the job's source node.

    Attributes:
        job: the job ID.
        node: the source node; None if no node runs the job.
        end: see :class:`LogEnd`.
        lines: the log lines, in the node's local time. Only the last lines are included unless ``whole`` is true.
        whole: whether ``lines`` is the complete log.
        note: one line that explains why the log is missing or shorter than expected.
    """

    job: str
    node: str | None
    end: LogEnd
    lines: tuple[str, ...]
    whole: bool
    note: str


@dataclass(frozen=True, slots=True)
class ReplicationLogReport:
    """The report of ``replication.log``."""

    cluster: str
    taken_at: str
    here: str
    logs: tuple[LogRow, ...]
    exit_code: ExitCode
    findings: tuple[Finding, ...] = ()


@dataclass(frozen=True, slots=True)
class ScheduledRun:
    """One occurrence of a calendar event.

    Attributes:
        at: the time, in ISO 8601 and the report's time zone.
        weekday: the day of the week.
        utc: the same time in UTC.
        in_seconds: the number of seconds from now.
    """

    at: str
    weekday: str
    utc: str
    in_seconds: int


@dataclass(frozen=True, slots=True)
class ClockChangeRow:
    """A clock change within the next year, such as for daylight saving time, and the runs around it.

    Attributes:
        at: the time as the clock shows it after the change, in ISO 8601 and the report's time zone.
        shift_seconds: how far the clock moves forward; negative if it moves back.
        last_run, next_run: the runs before and after the change, in ISO 8601; None if there is no run near it.
        apart_seconds: the interval between these two runs.
        usual_seconds: the interval without the clock change.
    """

    at: str
    shift_seconds: int
    last_run: str | None
    next_run: str | None
    apart_seconds: int | None
    usual_seconds: int | None


@dataclass(frozen=True, slots=True)
class ScheduleReport:
    """The report of ``replication.explain-schedule``.

    Attributes:
        schedule: the calendar event.
        zone: the time zone in which the event was evaluated; ``UTC`` if the event specifies it.
        taken_at: the time from which the runs are calculated, in UTC and ISO 8601.
        meaning: a description of the schedule.
        traps: one sentence for each part of the schedule that does not mean what it appears to.
        runs: the next runs; empty if the event never occurs.
        clock_changes: the clock changes within the next year.
        exit_code: 4 if ``traps`` is not empty.
    """

    schedule: str
    zone: str
    taken_at: str
    meaning: str
    traps: tuple[str, ...]
    runs: tuple[ScheduledRun, ...]
    clock_changes: tuple[ClockChangeRow, ...]
    exit_code: ExitCode
