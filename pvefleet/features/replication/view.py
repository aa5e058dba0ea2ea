"""Print the reports of ``replication.status``, ``list``, ``log`` and ``explain-schedule``."""

from __future__ import annotations

from collections.abc import Sequence

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import indented, print_labeled
from pvefleet.cli.views.findings import print_findings
from pvefleet.cli.views.heading import print_heading, print_lines, print_report_findings
from pvefleet.cli.views.local_time import local_time
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.core.errors import ExitCode
from pvefleet.core.formatting import count, span
from pvefleet.features.replication.report import (
    ClockChangeRow,
    ConfiguredJob,
    JobRow,
    JobState,
    LogEnd,
    LogRow,
    NextRun,
    ReplicationListReport,
    ReplicationLogReport,
    ReplicationReport,
    ReplicationSummary,
    ScheduleReport,
)

_STYLE = {
    JobState.OK: "good",
    JobState.LATE: "warn",
    JobState.NEVER: "warn",
    JobState.FAILING: "bad",
    JobState.CANNOT_RUN: "bad",
    JobState.ORPHAN: "warn",
    JobState.REMOVING: "warn",
    JobState.DISABLED: "unseen",
    JobState.NOT_SEEN: "unseen",
}
_STATE_LABELS = {
    JobState.NEVER: "no replica",
    JobState.CANNOT_RUN: "cannot run",
    JobState.NOT_SEEN: "unknown",
    JobState.ORPHAN: "no guest",
}
_SUMMARY_LABELS = {JobState.NEVER: "without a replica", JobState.ORPHAN: "without a guest"}
_NEXT_RUN_LABELS = {
    NextRun.DUE: "due",
    NextRun.RUNNING: "running",
    NextRun.TARGET_BACK: "needs target",
    NextRun.QUORATE: "needs quorum",
    NextRun.NEVER: "never",
}
_UNKNOWN: Cell = ("?", "unseen")
_NOTHING: Cell = ("-", "unseen")
_INDENT = 2
_SHORT_TIME = "%m-%d %H:%M"


def summary_line(summary: ReplicationSummary) -> Text:
    """Return the one-line replication summary for ``cluster.status`` and the heading of ``replication.status``."""
    if summary.jobs is None:
        return Text("unknown: replication.cfg could not be read", "bad")
    if summary.jobs == 0:
        return Text("no jobs")
    line = Text(count(summary.jobs, "job"))
    for number, state_count in enumerate(summary.states):
        label = (
            _SUMMARY_LABELS.get(state_count.state) or _STATE_LABELS.get(state_count.state) or state_count.state.value
        )
        line.append(": " if number == 0 else ", ")
        line.append(f"{state_count.jobs} {label}", _STYLE[state_count.state])
    if summary.oldest_seconds is not None:
        line.append(f"; oldest replica {span(max(0.0, summary.oldest_seconds))} ({summary.oldest_job})")
    return line


def print_replication(report: ReplicationReport, console: Console) -> None:
    """Print a row per job, with the reason of each failure, and the findings."""
    view = "; a node knows only the replication state of its own guests"
    print_heading(report, [("Replication", summary_line(report.summary))], console, view=view)
    console.print()
    if report.jobs:
        _print_jobs(report.jobs, console)
        console.print()
    print_report_findings(report, console)
    if report.findings and report.exit_code is ExitCode.OK:
        # Many changes end with this report. The command of a note is only an offer, so it must not be the last line.
        console.print(Text("No action is required.", "good"))


def _print_jobs(jobs: Sequence[JobRow], console: Console) -> None:
    columns = [
        Column("JOB"),
        Column("NAME", shrink_order=4, free_text=True),
        Column("SOURCE"),
        Column("TARGET"),
        Column("STATE"),
        Column("REPLICA AGE", right=True),
        Column("NEXT RUN", shrink_order=1, hide_if_cut=True),
        Column("SCHEDULE", shrink_order=3, hide_if_cut=True),
        Column("DURATION", right=True, shrink_order=5, hide_if_cut=True),
        Column("FAILS", right=True, shrink_order=2, hide_if_cut=True),
        Column("RATE", right=True, shrink_order=6, hide_if_cut=True),
        Column("ERROR", shrink_order=7, below=True),
        Column("NOTE", shrink_order=8, free_text=True),
    ]
    rows: list[list[Cell]] = [
        [
            row.job or f"{row.guest}-?",
            row.name or ("", ""),
            row.source or _UNKNOWN,
            row.target,
            (_STATE_LABELS.get(row.state, row.state.value), _STYLE[row.state]),
            _age_cell(row),
            _next_run_cell(row),
            row.schedule or _UNKNOWN,
            _UNKNOWN
            if row.duration_seconds is None and row.fail_count is None
            else _duration_cell(row.duration_seconds),
            _UNKNOWN if row.fail_count is None else _NOTHING if row.fail_count == 0 else str(row.fail_count),
            _NOTHING if row.rate is None else f"{row.rate:g} MB/s",
            (row.reason, "bad"),
            ("" if row.reason else row.note, "unseen"),
        ]
        for row in jobs
    ]
    print_rows(columns, rows, console)


def _age_cell(row: JobRow) -> Cell:
    if row.lag_seconds is None:
        return _UNKNOWN if row.fail_count is None else ("none", "warn")
    return span(row.lag_seconds) if row.lag_seconds >= 0 else (f"-{span(-row.lag_seconds)}", "warn")


def _next_run_cell(row: JobRow) -> Cell:
    if row.state is JobState.DISABLED:
        return _NOTHING
    if row.next is NextRun.AT and row.next_run:
        return local_time(row.next_run, _SHORT_TIME)
    if row.next is NextRun.DUE and row.state is JobState.LATE and row.next_run:
        return f"due {local_time(row.next_run, _SHORT_TIME)}", "warn"
    return _NEXT_RUN_LABELS.get(row.next, _UNKNOWN)


def _short_time(iso: str) -> str:
    """Shorten an ISO time to the node's wall-clock time, without year, seconds and time zone."""
    return iso[5:16].replace("T", " ")


def _duration_cell(seconds: float | None) -> Cell:
    if seconds is None:
        return _NOTHING
    return f"{seconds:.1f}s" if seconds < 10 else span(seconds)


def print_list(report: ReplicationListReport, console: Console) -> None:
    """Print the configured jobs with the meaning of their schedules, and highlight misleading schedules."""
    if report.jobs:
        _print_configured(report.jobs, console)
        console.print()
    elif report.seen_by:
        console.print("There are no replication jobs.\n")
    print_report_findings(report, console)


def _print_configured(jobs: Sequence[ConfiguredJob], console: Console) -> None:
    columns = [
        Column("JOB"),
        Column("SOURCE"),
        Column("TARGET"),
        Column("ENABLED"),
        Column("SCHEDULE"),
        Column("MEANING", shrink_order=1, free_text=True),
        Column("RATE", right=True, shrink_order=2, hide_if_cut=True),
        Column("COMMENT", shrink_order=3, free_text=True),
    ]
    rows: list[list[Cell]] = [
        [
            job.job,
            job.node or job.source or _UNKNOWN,
            job.target,
            _enabled(job),
            (job.schedule, "warn" if job.traps or not job.meaning else ""),
            job.meaning or ("invalid schedule", "bad"),
            _NOTHING if job.rate is None else f"{job.rate:g} MB/s",
            job.comment,
        ]
        for job in jobs
    ]
    print_rows(columns, rows, console)


def _enabled(job: ConfiguredJob) -> Cell:
    if job.remove:
        return f"removing ({job.remove})", "warn"
    return ("no", "unseen") if job.disabled else ("yes", "")


_LOG_END_LABELS = {
    LogEnd.OK: ("succeeded", "good"),
    LogEnd.ERROR: ("failed", "bad"),
    LogEnd.OPEN: ("not finished", "warn"),
    LogEnd.NONE: ("no log", "unseen"),
    LogEnd.NOT_SEEN: ("unknown", "unseen"),
}


def print_logs(report: ReplicationLogReport, console: Console) -> None:
    """Print each job's log as its node wrote it, with timestamps in that node's local time."""
    if not report.logs:
        unread = report.exit_code is not ExitCode.OK
        console.print(Text("replication.cfg could not be read." if unread else "There are no replication jobs."))
    for number, log in enumerate(report.logs):
        if number:
            console.print()
        _print_log(log, console)
    if report.findings:
        console.print()
        print_findings(report.findings, console, if_none="")


def _print_log(log: LogRow, console: Console) -> None:
    label, style = _LOG_END_LABELS[log.end]
    head = Text.assemble((log.job, "title"), f" on {log.node or '?'}: ", (label, style))
    if log.note:
        head.append(f" ({log.note})", "unseen")
    console.print(head)
    for line in log.lines:
        style = "bad" if "end replication job with error" in line else ""
        if console.is_terminal:
            print_labeled(" " * _INDENT, "", Text(line, style), console)
        else:
            # Never wrapped: it is searched line by line.
            console.print(Text(" " * _INDENT + line, style), soft_wrap=True)
    if log.lines and not log.whole:
        console.print(indented(Text(f"last {len(log.lines)} lines; for the full log use --job {log.job}", "unseen"), 2))


def print_schedule(report: ScheduleReport, console: Console) -> None:
    """Print a calendar event's meaning, pitfalls and next runs, and the effect of clock changes."""
    print_lines(
        [
            ("Schedule", Text(report.schedule, "title")),
            ("Meaning", Text(report.meaning)),
            ("Time zone", Text(report.zone)),
        ],
        console,
    )
    for trap in report.traps:
        console.print()
        print_labeled("WARNING  ", "warn", Text(trap), console)
    console.print()
    if not report.runs:
        console.print(Text("This schedule has no future runs.", "bad"))
    else:
        columns = [
            Column("NEXT RUNS"),
            Column(""),
            Column("UTC", shrink_order=1, hide_if_cut=True),
            Column("IN", right=True),
        ]
        rows: list[list[Cell]] = [
            [run.at.replace("T", " "), run.weekday, (run.utc.replace("T", " "), "unseen"), span(run.in_seconds)]
            for run in report.runs
        ]
        print_rows(columns, rows, console)
    if report.clock_changes:
        console.print()
        _print_changes(report.clock_changes, console)


def _print_changes(changes: Sequence[ClockChangeRow], console: Console) -> None:
    columns = [
        Column("CLOCK CHANGE"),
        Column("SHIFT", right=True),
        Column("LAST RUN BEFORE", shrink_order=1, hide_if_cut=True),
        Column("NEXT RUN"),
        Column("GAP", right=True),
        Column("USUAL GAP", right=True),
    ]
    rows: list[list[Cell]] = []
    for change in changes:
        unusual = change.apart_seconds is not None and change.apart_seconds != change.usual_seconds
        rows.append(
            [
                change.at[:16].replace("T", " "),
                f"{'+' if change.shift_seconds > 0 else '-'}{span(abs(change.shift_seconds))}",
                _NOTHING if change.last_run is None else _short_time(change.last_run),
                _NOTHING if change.next_run is None else _short_time(change.next_run),
                _NOTHING if change.apart_seconds is None else (span(change.apart_seconds), "warn" if unusual else ""),
                _NOTHING if change.usual_seconds is None else span(change.usual_seconds),
            ]
        )
    print_rows(columns, rows, console)
