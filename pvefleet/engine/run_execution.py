"""Execute one attempt at a run that holds the lease, and journal and report how the attempt has ended."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cache
from typing import Any

from pvefleet.core.advice import Ending, NextStep, pvefleet_step
from pvefleet.core.errors import ExitCode, Interrupted, LocalFailure, NodeError, Superseded
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import guard, journal_copies, reverts
from pvefleet.engine.blockers import with_blocker_advice
from pvefleet.engine.demands import reads_of, serving_from_one_poll
from pvefleet.engine.identity_gates import with_identity_gates
from pvefleet.engine.journal import TAKEN, Entry, step_history, taken_by, with_leftovers
from pvefleet.engine.lanes import Lane
from pvefleet.engine.lost_nodes import NodeWatch
from pvefleet.engine.object_states import Observation
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import CLOSED, RunEvent, RunReport, RunState
from pvefleet.engine.run_advice import MAX_DIAGNOSED, find_leftovers, loss_ending
from pvefleet.engine.run_endings import with_endings
from pvefleet.engine.run_report import build_run_report, leaves_nothing, premise_of, unreverted_settings
from pvefleet.engine.scheduler import Scheduler
from pvefleet.engine.state_machine import History, Phase, Stopped
from pvefleet.facts.observation import Unread
from pvefleet.facts.section import Reads
from pvefleet.model.cluster import Cluster

_STATES = {Phase.STUCK: RunState.STUCK, Phase.REFUSED: RunState.STOPPED, Phase.PAUSED: RunState.PAUSED}
"""The state of a run by the phase in which a lane stopped, worst first."""
_SUMMARY_PREFIXES = {RunState.UNDONE: "undo: ", RunState.CLEANED: "abort: "}
"""The prefix of the summary of an attempt that reverts a run."""


def execute_run(
    scheduler: Scheduler,
    procedure: Procedure[Any],
    lanes: Sequence[Lane],
    before: History,
    goal: RunState,
    notes: Sequence[str],
    consented: Observation | None = None,
) -> RunReport:
    """Run the lanes, journal the outcome, release the lease if the run is closed, and return the report."""
    site, run, header = scheduler.context, scheduler.lease.run, scheduler.header
    scheduler.shown_steps.update(before.acted)
    steps = scheduler.number_steps(lanes)
    reverting, premise = scheduler.reverts, premise_of(header, procedure)
    # The report of an undo or abort lists the run's original steps.
    shown = tuple(procedure.lanes(premise)) if reverting else lanes
    # An abort goes ahead without the nodes that are down already.
    watched = [node.name for node in scheduler.holders] if goal is RunState.CLEANED else header.nodes
    past, switched_off = step_history(scheduler.past), procedure.special_hosts.switched_off
    scheduler.node_watch = NodeWatch.for_attempt(watched, shown, past, switched_off=switched_off, reverts=reverting)
    guarded = with_identity_gates(lanes, scheduler.expected, reverts=reverting)
    site.on_event(
        RunEvent(
            event="begun",
            run=run,
            at=site.time.timestamp(),
            title=header.procedure,
            count=len(steps),
            summary=f"{_SUMMARY_PREFIXES.get(goal, '')}{procedure.detailed_summary(premise)}",
            over=len(before.ended.intersection(steps)),
        )
    )
    # Only the report polls through this cache, after the last step has ended.
    observe: Callable[[Reads], Cluster] = cache(site.observe)
    try:
        with journal_copies.mark_active(site.runs_dir, run):
            if not scheduler.entries:
                scheduler.journal_run_state(TAKEN, taken_by(goal, site.owner))
            if consented:
                scheduler.journal_objects(consented)
            stops = scheduler.run_lanes(guarded, before, stops_all=procedure.traits.stops_all)
            current_state = _outcome(stops, scheduler.journal, goal, lanes, stops_all=procedure.traits.stops_all)
            summary = f"run {run}: {header.procedure} {current_state}"
            why = "; ".join(f"{stop.step.id}: {stop.why}" for stop in stops)
            history = step_history(scheduler.journal)
            if current_state is RunState.UNDONE and (leftovers := find_leftovers(shown, history, observe)):
                # The journal keeps the result, so that run.show and run.list do not call the run undone.
                why = with_leftovers(leftovers)
            powered_off = switched_off if current_state is RunState.DONE else ()
            scheduler.journal_awaited_guests(stops)
            still_leased = scheduler.journal_run_state(
                current_state, why, summary=summary, over=current_state in CLOSED, switched_off=powered_off
            )
    except KeyboardInterrupt as error:
        raise _interrupted(scheduler, lanes, goal) from error
    except LocalFailure as error:
        raise _stopped_locally(error, run) from error
    all_notes = list(notes)
    if procedure.traits.keeps_backup:
        all_notes.append(f"configuration backup on each node: {guard.BACKUPS}/{run}")
    all_notes += [
        f"the copy of the run journal on {name} is incomplete"
        for name in sorted(scheduler.incomplete_copies.difference(powered_off))
    ]
    try:
        diagnoses = [stop.step.diagnosis.find for stop in stops if stop.phase is Phase.STUCK and stop.step.diagnosis]
        if diagnoses:
            # A node may have died, and would then delay each poll.
            observe = serving_from_one_poll(observe, reads_of(diagnoses[:MAX_DIAGNOSED], scheduler.forecast.first))
        if any(stop.phase is Phase.STUCK for stop in stops):
            site.examine_failures(scheduler, stops, observe)
        report = build_run_report(header, scheduler.journal, shown, procedure, notes=tuple(all_notes), observe=observe)
        if goal is RunState.DONE:
            report = with_blocker_advice(report, stops, observe)
    except Unread as error:
        # The journal alone gives the result of the run, and how to resume or abort it.
        all_notes.append(f"this advice may be incomplete: {error.message}")
        report = build_run_report(header, scheduler.journal, shown, procedure, notes=tuple(all_notes))
    if stops and scheduler.node_watch.down_since:
        report = with_endings(report, {Ending.LOST_NODE: loss_ending(sorted(scheduler.node_watch.down_since))})
    if leased := [name for name in still_leased if name not in powered_off]:
        report = replace(report, advice=(_lease_not_released(leased, run), *report.advice))
    site.on_event(RunEvent("ended", run, site.time.timestamp(), title=header.procedure, phase=current_state))
    return report


def _stopped_locally(error: LocalFailure, run: str) -> LocalFailure:
    """Return the error for a run that this host cannot continue. The run stays open, as if it had been killed."""
    stopped = LocalFailure(
        f"run {run} has stopped: {error.message}",
        hint=pvefleet_step("resume it from this or another workstation", TaskCall("run.resume", run)),
    )
    stopped.exit_code = ExitCode.STOPPED_MIDWAY
    return stopped


def _lease_not_released(nodes: Sequence[str], run: str) -> NextStep:
    text = f"the lease of this run is still held on {', '.join(nodes)}; release it"
    return pvefleet_step(text, TaskCall("run.clean --run", run))


def _outcome(
    stops: Sequence[Stopped], entries: Sequence[Entry], goal: RunState, lanes: Sequence[Lane], *, stops_all: bool
) -> RunState:
    """Return the state of a run: *goal* if no lane stopped. With *stops_all*, the lanes depend on each other."""
    if not stops:
        return goal
    if goal is RunState.DONE and not step_history(entries).acted and all(stop.phase is Phase.REFUSED for stop in stops):
        return RunState.REFUSED
    if goal is RunState.DONE and not any(stop.phase is Phase.PAUSED for stop in stops):
        if leaves_nothing(entries, lanes):
            return RunState.PARTLY
        if not stops_all:
            return RunState.STOPPED if unreverted_settings(entries, lanes) else RunState.PARTLY
    return next(state for phase, state in _STATES.items() if any(stop.phase is phase for stop in stops))


def _interrupted(scheduler: Scheduler, lanes: Sequence[Lane], goal: RunState) -> Interrupted:
    """Journal an interrupt and return the error to raise. A run that leaves nothing to do is closed."""
    run, entries = scheduler.lease.run, scheduler.journal
    acted = step_history(entries).acted
    all_started = {step.id for lane in lanes for step in lane.steps} <= acted | step_history(entries).ended
    if goal is RunState.DONE and (all_started or not acted) and leaves_nothing(entries, lanes):
        with contextlib.suppress(NodeError, LocalFailure, Superseded, OSError, KeyboardInterrupt):
            still_leased = scheduler.journal_run_state(
                RunState.PARTLY if acted else RunState.REFUSED, "interrupted", over=True
            )
            consequence = "commands already started on the nodes keep running" if acted else "no changes were made"
            hint = _lease_not_released(still_leased, run) if still_leased else ""
            return Interrupted(f"interrupted: run {run} is closed; {consequence}", hint=hint)
    consequence_of_pause = "and queued commands may still start"
    with contextlib.suppress(NodeError, LocalFailure, Superseded, OSError, KeyboardInterrupt):
        scheduler.journal_run_state(RunState.PAUSED, "interrupted", pauses=True)
        consequence_of_pause = consequence_of_pause if scheduler.incomplete_copies else "and no further step starts"
    can_undo = reverts.can_revert(lanes, entries) or goal is not RunState.DONE
    other_way = "undo the run with run.undo" if can_undo else "abort the run with run.clean"
    return Interrupted(
        f"interrupted: run {run} is paused; commands already started on the nodes keep running, {consequence_of_pause}",
        hint=pvefleet_step(f"{other_way}, or resume it", TaskCall("run.resume", run)),
    )
