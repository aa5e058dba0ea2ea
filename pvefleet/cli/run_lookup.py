"""``run.list`` and ``run.show``, and finding a run by its ID."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from dataclasses import replace

from pvefleet.cli.change import run_context_for
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.registry import call_feature
from pvefleet.cli.run_leases import (
    unreachable_holders,
)
from pvefleet.cli.stopped_run_advice import with_way_on
from pvefleet.cli.stored_run import stored_lanes, stored_procedure, stored_summary
from pvefleet.core.advice import Ending, Hint, pvefleet_step, suggest
from pvefleet.core.errors import NotUnderstood, Refused, UsageError
from pvefleet.core.fingerprint import ClusterMatch
from pvefleet.core.program import PROGRAM
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import journal_copies, run_report, runs
from pvefleet.engine.fired_timer_report import with_fired_timers, without_fired_timers
from pvefleet.engine.journal import run_state as state
from pvefleet.engine.journal import step_history
from pvefleet.engine.journal_copies import KnownRun, KnownRuns
from pvefleet.engine.reports.run_list import RunListReport, RunRow
from pvefleet.engine.reports.runs import (
    PASSED,
    RunNoteReport,
    RunReport,
    RunState,
    ShownRun,
)
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.run_endings import with_endings
from pvefleet.facts.runs.held_run import rescuing_run

LIST_RUNS = pvefleet_step("list the runs", TaskCall("run.list"))


def list_runs(fleet: Fleet) -> RunListReport:
    """Return all runs that have a journal on a node or on this workstation, newest first."""
    context = run_context_for(fleet)
    known = journal_copies.read_runs(context)
    rows = tuple(_with_activity(_row(known_run), context) for known_run in known.runs)
    listed = {known_run.header.id for known_run in known.runs}
    notes = [_orphan_lease_note(run, known) for run in sorted({held.run for held in known.leases} - listed)]
    unread = tuple(reason for _, reason in known.unread)
    all_unread = len(unread) == len(fleet.nodes)
    return RunListReport(fleet.cluster, rows, unread, (*notes, *known.damaged), all_unread=all_unread)


def _orphan_lease_note(run: str, known: KnownRuns) -> str:
    """Return the note for a lease whose run is not in the list."""
    nodes = ", ".join(sorted(held.node for held in known.leases if held.run == run))
    if any(held.run == run for held in known.foreign_leases):
        return f"a run of another cluster left its lease on {nodes}; release it: {PROGRAM} run.clean --run {run}"
    if any(foreign.header.id == run for foreign in known.foreign_runs):
        return f"a run of another cluster holds the lease on {nodes}; show details: {PROGRAM} run.show {run}"
    return f"run {run} holds the lease on {nodes} but has no journal; release it: {PROGRAM} run.clean --run {run}"


def _with_activity(row: RunRow, context: RunContext) -> RunRow:
    is_open = row.state is RunState.RUNNING
    return replace(row, is_active=journal_copies.is_active_locally(context.runs_dir, row.id)) if is_open else row


def _row(known: KnownRun) -> RunRow:
    header, ended, lanes = known.header, step_history(known.entries).ended, stored_lanes(known)
    steps: tuple[int, int | None] = len(ended), None
    not_reverted, summary = 0, ""
    if known.is_runbook:
        with contextlib.suppress(NotUnderstood):
            report: RunReport = call_feature("report_runbook", known)
            summary, steps = report.summary, (sum(step.phase in PASSED for step in report.steps), len(report.steps))
    elif lanes is not None:
        summary = stored_summary(known, stored_procedure(known))
        visible_steps = run_report.reported_steps(lanes, known.entries)
        steps = sum(step.id in ended for step in visible_steps), len(visible_steps)
        left = run_report.unreverted_settings(known.entries, lanes)
        not_reverted = len(without_fired_timers(left, lanes, known.fired_timers))
    run_state = state(known.entries)
    not_undone = len(run_report.steps_not_undone(known.entries, lanes or ())) if run_state is RunState.UNDONE else 0
    return RunRow(
        header.id, header.procedure, run_state, header.owner, header.started, steps, not_reverted, summary, not_undone
    )


def show_run(fleet: Fleet, run: str = "") -> ShownRun | RunNoteReport:
    """Return the details of a run; by default, of the newest run."""
    context = run_context_for(fleet)
    known = journal_copies.read_runs(context)
    selected = select_run(fleet, known, run)
    if not isinstance(selected, KnownRun):
        return selected
    return run_details(context, selected, unreachable=unreachable_holders(context, known, selected))


def select_run(fleet: Fleet, known: KnownRuns, run: str) -> KnownRun | RunNoteReport:
    """Return the run with this ID or prefix. If *run* is empty, return the newest run, or a note if there is none."""
    if not run and not known.runs:
        return note_report(fleet, known, "no runs found")
    return find_run(run_context_for(fleet), known, run) if run else known.runs[0]


def run_details(context: RunContext, known_run: KnownRun, *, unreachable: Sequence[str] = ()) -> ShownRun:
    """Return the report of a run from its journal. *unreachable* are those of its nodes that did not respond."""
    is_doubtful = known_run.judgement.match is ClusterMatch.NOT_KNOWN and not known_run.closed
    notes = [known_run.judgement.reason] if is_doubtful else []
    if known_run.is_runbook:
        report: RunReport = call_feature("report_runbook", known_run)
    else:
        procedure = stored_procedure(known_run)
        lanes = runs.lanes_of(known_run.header, procedure)
        report = run_report.build_run_report(known_run.header, known_run.entries, lanes, procedure)
        report = with_fired_timers(report, lanes, known_run.fired_timers)
        notes += report.notes
        if report.state in (RunState.STUCK, RunState.STOPPED) and not known_run.fired_timers:
            report = with_way_on(report, known_run, procedure, context, unreachable)
    if rescuer := rescuing_run(next((entry.why for entry in reversed(known_run.entries) if not entry.step), "")):
        report = with_endings(report, {Ending.RESCUED: (suggest(TaskCall("run.clean --run", report.id)),)})
        notes.append(f"the guests of this run were rescued by run {rescuer}")
    if report.state is RunState.RUNNING:
        report, note = _annotate_unfinished(report, journal_copies.is_active_locally(context.runs_dir, report.id))
        notes.append(note)
    fields = {name: getattr(report, name) for name in RunReport.__dataclass_fields__}
    fields["notes"] = tuple(notes)
    return ShownRun(**fields)


def _annotate_unfinished(report: RunReport, alive: bool | None) -> tuple[RunReport, str]:
    """Return the report of an unfinished run, and a note on its process. *alive* is None if unknown.

    The report of a run whose process is still alive suggests pausing the run instead of resuming it.
    """
    if alive is None:
        return report, f"the run may still be active; only the workstation of {report.owner} can tell"
    if not alive:
        return report, "the pvefleet process of this run has exited"
    pause = pvefleet_step("pause the run before its next step", TaskCall("run.pause", report.id))
    ending = (pause, suggest(TaskCall("run.show", report.id)))
    return with_endings(replace(report, advice=()), {Ending.ACTIVE: ending}), "the run is still in progress"


def note_report(fleet: Fleet, known: KnownRuns, message: str) -> RunNoteReport:
    """Return a report that has only *message*, and the nodes that were read."""
    unreachable = tuple(name for name, _ in known.unread)
    return RunNoteReport(
        "", message, tuple(node.name for node in fleet.nodes if node.name not in unreachable), unreachable
    )


def find_run(context: RunContext, known: KnownRuns, run: str) -> KnownRun:
    """Return the run whose ID is *run* or starts with *run*."""
    matches = _matching_runs(run, known.runs)
    if not matches and len(foreign := _matching_runs(run, known.foreign_runs)) == 1:
        raise _foreign_run_error(foreign[0], known)
    if len(matches) != 1:
        cluster = context.cluster or "this host"
        subject = f"{len(matches)} run IDs of {cluster} start" if matches else f"no run ID of {cluster} starts"
        unread = "; ".join(reason for _, reason in known.unread)
        raise UsageError(f"{subject} with {run}", hint=(not matches and unread) or LIST_RUNS)
    return matches[0]


def _matching_runs(run: str, known: Sequence[KnownRun]) -> list[KnownRun]:
    """Return the run with the ID *run*, or else all runs whose ID starts with *run*."""
    return [candidate for candidate in known if candidate.header.id == run] or [
        candidate for candidate in known if candidate.header.id.startswith(run)
    ]


def _foreign_run_error(foreign_run: KnownRun, known: KnownRuns) -> Refused:
    header = foreign_run.header
    run = f"run {header.id} ({header.procedure}, started by {header.owner} at {header.started})"
    if nodes := sorted(lease.node for lease in known.foreign_leases if lease.run == header.id):
        hint: Hint = pvefleet_step(
            f"release only its lease on {', '.join(nodes)}", TaskCall("run.clean --run", header.id)
        )
    elif holders := sorted(lease.node for lease in known.leases if lease.run == header.id):
        hint = f"{holders[0]} is in that cluster and holds the run's lease; use run.show {header.id} on that node"
    else:
        hint = "set PVEFLEET_HOSTS to the hosts.toml of that cluster"
    return Refused(f"{run} is from another cluster: {foreign_run.judgement.reason}", hint=hint)
