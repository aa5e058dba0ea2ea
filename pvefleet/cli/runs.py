"""The ``run.*`` commands that pause, resume, undo and abort runs."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from pvefleet.cli import run_review
from pvefleet.cli.change import ChangeOptions, run_context_for
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.cli.consent import collect_secrets, parse_accepts, require_confirmation_text, require_consent
from pvefleet.cli.evidence.statement_journal import read_standing_statements
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.next_commands import resumable_without_terminal
from pvefleet.cli.other_clusters import read_other_clusters
from pvefleet.cli.registry import call_feature
from pvefleet.cli.run_leases import (
    later_change,
    lease_holders,
    next_epoch,
    postponed_reverts,
    release_lease,
    release_open_run,
    require_down,
    unreachable_holders,
    with_rescue_next,
)
from pvefleet.cli.run_lookup import LIST_RUNS, find_run, note_report, run_details
from pvefleet.cli.run_retry import retry_run
from pvefleet.cli.skipped_node import unresponsive_node
from pvefleet.cli.stored_run import stored_lanes, stored_procedure, stored_summary
from pvefleet.cli.views.present import present_note
from pvefleet.cli.views.progress import progress
from pvefleet.core.advice import Ending, pvefleet_step, suggest
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.fingerprint import ClusterMatch
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import guard, journal_copies, quorum_gains, run_report, runs, stopped_runs
from pvefleet.engine.acceptance import assess_risks, require_valid_accepts
from pvefleet.engine.demands import answer
from pvefleet.engine.fired_timer_report import with_fired_timers
from pvefleet.engine.journal import Header, last_epoch
from pvefleet.engine.journal import run_state as state
from pvefleet.engine.journal_copies import KnownRun, KnownRuns
from pvefleet.engine.lanes import actions_of
from pvefleet.engine.planning import plan_reads
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import (
    PlanReport,
    RunNoteReport,
    RunReport,
    RunState,
    TakenRisk,
)
from pvefleet.engine.run_advice import loss_ending
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.run_endings import with_endings
from pvefleet.facts.quorum.memberships import EVIDENCE

_Result = RunReport | RunNoteReport | PlanReport


def pause_run(fleet: Fleet, run: str) -> RunNoteReport:
    """Ask a run to stop before its next step. The request is written to every reachable node of the run."""
    context = run_context_for(fleet)
    if not run:
        raise UsageError("a run ID is required", hint=LIST_RUNS)
    known = find_run(context, journal_copies.read_runs(context), run)
    if known.closed:
        raise _already_closed_error(known)
    run = known.header.id
    nodes = [context.nodes[name] for name in known.header.nodes if name in context.nodes]
    outcomes = context.run_script(nodes, guard.PAUSE, run)
    notified = tuple(outcome.node for outcome in outcomes if outcome.value and outcome.value.exit == 0)
    missed = tuple(node.name for node in nodes if node.name not in notified)
    return RunNoteReport(run, "pause requested; the run will stop before its next step", notified, missed)


def resume_run(fleet: Fleet, run: str, options: ChangeOptions, commands: ChildCommands | None = None) -> _Result:
    """Resume a run from the end of its journal; by default, the newest open run.

    Resuming a runbook run requires *commands*.
    """
    return _continue_run(fleet, run, options, RunState.DONE, commands=commands)


def undo_run(fleet: Fleet, run: str, options: ChangeOptions) -> _Result:
    """Undo the changes of a run; by default, of the newest open run."""
    return _continue_run(fleet, run, options, RunState.UNDONE)


def _newest_open_run(context: RunContext, known: KnownRuns, options: ChangeOptions) -> KnownRun | str:
    """Return the newest open run, or the reason why there is none.

    A run with a live process on this workstation is skipped. With ``--yes`` there must be only one candidate.
    """
    open_runs = [run for run in known.runs if not run.closed]
    candidates = [run for run in open_runs if not journal_copies.is_active_locally(context.runs_dir, run.header.id)]
    if not candidates:
        return (
            f"run {open_runs[0].header.id} is in progress, and no other run is open" if open_runs else "no run is open"
        )
    if options.yes:
        if len(candidates) > 1:
            raise UsageError(
                f"{len(candidates)} runs are open",
                hint=f"specify a run ID: {', '.join(run.header.id for run in candidates)}",
            )
        present_note(f"using the only open run, {candidates[0].header.id}")
    return candidates[0]


def clean_run(
    fleet: Fleet, run: str, options: ChangeOptions, *, ended: bool = False, off: Sequence[str] = ()
) -> _Result:
    """Revert the temporary settings of a run, or release a lease that has no journal or is from another cluster.

    Args:
        run: the run ID, or empty for the open run. There is rarely more than one, because it locks the cluster.
        ended: the run's process has certainly exited, so nodes that hold its lease may be unreachable.
        off: the values of ``--off``, for lease holders that are down.
    """
    known = journal_copies.read_runs(run_context_for(fleet), run)
    if not run:
        open_ids = {known_run.header.id for known_run in known.runs if not known_run.closed}
        open_ids |= {claim.run for claim in known.leases}
        if len(open_ids) > 1:
            raise UsageError(
                f"{len(open_ids)} runs are open", hint=f"select a run with --run: {', '.join(sorted(open_ids))}"
            )
        if open_ids:
            return clean_run(fleet, open_ids.pop(), options, off=off)
        return note_report(fleet, known, "no run is open")
    if foreign_holders := [claim.node for claim in known.foreign_leases if claim.run == run]:
        return release_lease(fleet, run, known, options, foreign_holders)
    if not any(foreign.header.id == run for foreign in known.foreign_runs):
        holders = [claim.node for claim in known.leases if claim.run == run]
        if holders and all(known_run.closed for known_run in known.runs):
            return release_lease(fleet, run, known, options, holders)
    return _continue_run(fleet, run, options, RunState.CLEANED, ended=ended, off=off)


def _continue_run(
    fleet: Fleet,
    run: str,
    options: ChangeOptions,
    goal: RunState,
    *,
    ended: bool = False,
    off: Sequence[str] = (),
    commands: ChildCommands | None = None,
) -> _Result:
    with progress(as_json=options.as_json, quiet=options.unattended) as on_event:
        context = run_context_for(fleet, on_event)
        known = journal_copies.read_runs(context)
        selected = find_run(context, known, run) if run else _newest_open_run(context, known, options)
        if isinstance(selected, str):
            return note_report(fleet, known, selected)
        run = selected.header.id
        failed = state(selected.entries) is RunState.PARTLY
        if failed and goal is RunState.DONE:
            return retry_run(fleet, selected, stored_procedure(selected), options)
        if failed and goal is RunState.CLEANED:
            return replace(note_report(fleet, known, "the run is already closed and holds no lease"), run=run)
        if failed:
            _require_latest_change(selected, known)
        elif selected.closed:
            raise _already_closed_error(selected)
        if selected.is_runbook:
            return _continue_runbook(fleet, known, selected, options, goal, commands)
        procedure = stored_procedure(selected)
        if selected.judgement.match is ClusterMatch.NOT_KNOWN and not options.plan:
            _confirm_run_belongs_to_cluster(fleet, selected, options)
        hosts = procedure.special_hosts
        optional_nodes = selected.header.nodes if ended else (*hosts.optional_for_undo, *hosts.switched_off)
        unreachable = unreachable_holders(context, known, selected)
        down = [name for name in unreachable if name not in optional_nodes]
        if down and goal is RunState.CLEANED:
            require_down(fleet, run, down, off)
            optional_nodes = (*optional_nodes, *down)
        if goal is RunState.CLEANED:
            # An abort does not need the nodes that did not respond. An undo may have to wait until they return.
            skipped = {name: unresponsive_node(name, reason) for name, reason in known.unread if name in optional_nodes}
            fleet = replace(fleet, nodes=tuple(skipped.get(node.name, node) for node in fleet.nodes))
        context = run_context_for(fleet, on_event, procedure=procedure, may_write=not options.plan)
        holders = lease_holders(context, known, selected, optional_nodes=optional_nodes)
        summary = stored_summary(selected, procedure)
        pending = postponed_reverts(context, known, selected, procedure, down) if goal is RunState.CLEANED else []
        if pending and any(held.run == run for held in known.leases):
            if options.plan:
                what = "the abort would release the lease, and keep the temporary settings for now"
                return RunNoteReport(run, what, tuple(node.name for node in holders), ())
            question = f"Release the lease of run {run} ({summary}) and keep its temporary settings for now?"
            require_consent(question, yes=options.yes, environment=fleet.environment)
            released = release_open_run(context, known, selected, holders, pending)
            return with_rescue_next(released, context, selected.header.nodes, down, off)
        procedure, risks = accept_late_risks(procedure, context, options.accept, selected.header)
        review = runs.review(selected, procedure, context, goal)
        plan = run_review.plan_of_review(selected, procedure, review)
        if options.plan:
            return run_review.with_command_to_apply(plan, run, goal)
        run_review.obtain_consent(selected, plan, review, options, fleet.environment)
        takeover = (selected, procedure, context, next_epoch(known, run, last_epoch(selected.entries)), holders)
        if goal is RunState.DONE:
            # The procedure's own confirmation text includes the statements.
            if not plan.confirmation:
                _confirm_still_off(run, procedure, [name for name, _ in known.unread], options, fleet)
            collect_secrets(context, runs.lanes_of(selected.header, procedure))
            report = runs.resume(*takeover, risks, review)
        else:
            report = (runs.undo if goal is RunState.UNDONE else runs.clean)(*takeover, review)
        missing = [name for name in unreachable if name not in hosts.switched_off and name in context.nodes]
        if missing and goal is RunState.CLEANED:
            report = with_endings(report, {Ending.LOST_NODE: loss_ending(missing)})
        if goal is RunState.CLEANED or stopped_runs.has_held_up_rescue(selected.entries):
            report = with_rescue_next(report, context, selected.header.nodes, down, off)
        if selected.fired_timers:
            # A resume may have armed a new timer, which clears the record of the old one.
            for current in journal_copies.read_runs(context, run).runs:
                report = with_fired_timers(report, runs.lanes_of(current.header, procedure), current.fired_timers)
        if fleet.environment.interactive:
            return report
        return resumable_without_terminal(report, procedure.special_hosts.off_confirmation)


def _continue_runbook(
    fleet: Fleet,
    known: KnownRuns,
    found: KnownRun,
    options: ChangeOptions,
    goal: RunState,
    commands: ChildCommands | None,
) -> RunReport:
    if goal is RunState.UNDONE:
        raise Refused(
            "cannot undo a runbook run: each change that it made is a separate run",
            hint=pvefleet_step(
                "run.list shows those runs. To abort the runbook run", TaskCall("run.clean --run", found.header.id)
            ),
        )
    if options.accept:
        raise UsageError("--accept does not apply to a runbook run", hint="resume the run of the failed change instead")
    if options.plan:
        # Each change of a runbook shows its own plan when its step is reached.
        return run_details(run_context_for(fleet), found)
    if found.judgement.match is ClusterMatch.NOT_KNOWN:
        _confirm_run_belongs_to_cluster(fleet, found, options)
    if goal is RunState.CLEANED:
        report: RunReport = call_feature("close_runbook", fleet, known, found, options)
    else:
        report = call_feature("resume_runbook", fleet, known, found, options, commands)
    return report


def _require_latest_change(failed: KnownRun, known: KnownRuns) -> None:
    """Refuse to undo a closed run if a later run has acted, because the undo could overwrite that change."""
    if later := later_change(failed, known):
        raise Refused(
            f"cannot undo run {failed.header.id}: run {later.header.id} has changed the cluster since",
            hint=suggest(TaskCall("run.show", failed.header.id)),
        )


def _already_closed_error(run: KnownRun) -> Refused:
    """Return the error for an action on a closed run."""
    state_text = state(run.entries).words
    return Refused(
        f"run {run.header.id} is already closed ({state_text})", hint=suggest(TaskCall("run.show", run.header.id))
    )


def _confirm_run_belongs_to_cluster(fleet: Fleet, found: KnownRun, options: ChangeOptions) -> None:
    """Ask the operator to confirm that a run belongs to this cluster, if its journal does not prove it.

    The copies of the journal record the answer.
    """
    header = found.header
    question = (
        f"Run {header.id} was started by {header.owner} at {header.started} on {', '.join(header.nodes)} in a cluster "
        f"named {header.cluster}, but {found.judgement.reason}. Does the run belong to this cluster?"
    )
    require_consent(question, yes=options.yes, environment=fleet.environment)


def _confirm_still_off(
    run: str, procedure: Procedure[Any], unreachable: Sequence[str], options: ChangeOptions, fleet: Fleet
) -> None:
    """Ask the operator to confirm again that the nodes are off, unless a rescue has a statement that still stands."""
    statements, entries = procedure.special_hosts.statements, fleet.inventory.nodes if fleet.inventory else ()
    other_clusters = read_other_clusters(
        fleet, sorted({entry.cluster for entry in entries if entry.name in statements})
    )
    silent = {*unreachable, *(node.name for cluster in other_clusters for node in cluster.nodes if not node.responded)}
    if silent & statements.keys() and procedure.with_statements(()) is not None:
        nodes = tuple(unresponsive_node(node.name, "") if node.name in silent else node for node in fleet.nodes)
        cluster = replace(fleet, nodes=nodes).facts(EVIDENCE)
        for node, standing in read_standing_statements(fleet, cluster, sorted(silent & statements.keys())).items():
            silent.remove(node)
            present_note(standing.description)
    stated = ", ".join(statement.text for node, statement in statements.items() if node in silent)
    if not stated:
        return
    purpose = "state that the unreachable nodes are still powered off"
    try:
        require_confirmation_text(stated, purpose, confirm=options.confirm, environment=fleet.environment)
    except Refused as refused:
        if fleet.environment.interactive:
            raise
        names = ", ".join(node for node in statements if node in silent)
        raise Refused(
            f"refused, no changes were made: the run assumes that these unreachable nodes are still off: {names}",
            hint=pvefleet_step(
                "verify on site that they are still powered off, then run",
                TaskCall("run.resume", run, "--confirm", stated, "--yes"),
            ),
        ) from refused


def left_nothing_behind(known: KnownRun) -> bool:
    """Check that a run left no half-done step and no temporary setting. False if this version cannot tell."""
    lanes = stored_lanes(known)
    return lanes is not None and run_report.leaves_nothing(known.entries, lanes)


def accept_late_risks(
    procedure: Procedure[Any], context: RunContext, values: Sequence[str], header: Header | None = None
) -> tuple[Procedure[Any], tuple[TakenRisk, ...]]:
    """Return *procedure* with the risks that the ``--accept`` *values* cover, and those risks.

    With the run's *header*, they may also cover the guest starts that follow if a step gives quorum.

    Raises:
        UsageError: a value is invalid, or covers no finding that blocks the run now.
    """
    if not values:
        return procedure, ()
    accepts = parse_accepts(values)
    findings = answer(lambda cluster: list(procedure.late_findings(cluster)), context.observe, plan_reads(procedure))
    lanes = runs.lanes_of(header, procedure) if header else ()
    for gain in dict.fromkeys(step.gives_quorum for step in actions_of(lanes) if step.gives_quorum):
        findings += gain.findings(quorum_gains.observe_for(gain, context.observe))
    assessment = assess_risks(findings, accepts)
    require_valid_accepts(assessment)
    known = getattr(procedure, "accepted", ())
    new = {key: risk for risk in assessment.accepted if (key := f"{risk.code}:{risk.subject}") not in known}
    if new and hasattr(procedure, "accepted"):
        procedure = replace(procedure, accepted=tuple(sorted((*known, *new))))  # type: ignore[type-var]
    return procedure, tuple(new.values())
