"""``runbook.run``, and the ``run.*`` operations on a runbook's run: start it, resume it from any host, or abort it."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import replace

from pvefleet.cli.change import ChangeOptions, new_run_id, run_context_for
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.cli.consent import require_consent
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.read_only import how_to_allow_changes
from pvefleet.cli.registry import view_of
from pvefleet.cli.views.present import present_plan
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import ExitCode, Interrupted, PvefleetError, Refused, UsageError
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import journal_copies
from pvefleet.engine.codec import encode
from pvefleet.engine.journal import FORMAT, REBUILDS, RUNBOOK, TAKEN, Header, last_epoch, taken_by
from pvefleet.engine.journal_copies import KnownRun, KnownRuns
from pvefleet.engine.logbook import Logbook
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.runbooks.execution import RunbookExecutor
from pvefleet.features.runbooks.execution_io_command import ClusterIO, first_unmet_condition
from pvefleet.features.runbooks.filled import split_cluster_option
from pvefleet.features.runbooks.lint import command_errors
from pvefleet.features.runbooks.list_show_print_command import RunbookContext, load_runbook_context
from pvefleet.features.runbooks.parameters import require_all_parameters
from pvefleet.features.runbooks.premise import entry_conditions
from pvefleet.features.runbooks.report import RunbookReport
from pvefleet.features.runbooks.run_report import (
    STARTS_WHAT_RAN,
    journaled_runbook,
    run_report,
    run_summary,
    runs_of_commands,
)

_GATE_NOT_TESTED = "The conditions of step 1 were not tested: nothing from this file runs until you confirm the run."


def run_runbook(
    fleet: Fleet, commands: ChildCommands, name: str, *, settings: Sequence[str], language: str, options: ChangeOptions
) -> RunReport | RunbookReport:
    """Fill in a runbook, show it, ask for consent and run it until it ends or stops. ``--plan`` only returns it."""
    context = replace(load_runbook_context(fleet, name, settings, language), accept=options.accept)
    report = start_run(fleet, commands, context, options)
    if isinstance(report, RunbookReport):
        return report.for_path(name)
    return report


def start_run(
    fleet: Fleet, commands: ChildCommands, context: RunbookContext, options: ChangeOptions
) -> RunReport | RunbookReport:
    """Do the work of :func:`run_runbook` for a runbook and a cluster that have already been read."""
    resolved = context.resolve_parameters()
    require_all_parameters(context.runbook, resolved)
    report = context.report(resolved)
    filled, names = report.runbook, [node.name for node in fleet.nodes]
    for mistake in context.runbook.ignored:
        raise UsageError(mistake, hint="no step was run")
    for mistake in command_errors(filled, commands.parse, names):
        raise UsageError(f"{context.runbook.file}: {mistake}", hint="no step was run")
    selections = {split_cluster_option(command)[0] for step in filled.steps for command in step.pvefleet}
    others = [selection[1].removeprefix("@") for selection in selections if selection]
    # Otherwise, the runbook would stop halfway, at its first change to the other cluster.
    if others and not options.plan and (remedy := how_to_allow_changes(fleet.environment, fleet.inventory, *others)):
        raise Refused("the runbook uses a read-only cluster; no step was run", hint=f"to allow changes, {remedy}")
    site, gate, own = run_context_for(fleet), entry_conditions(filled.steps), context.runbook.own
    if own:
        # A test runs as root. The tests in a user's file run only after the operator has seen and accepted them.
        report = replace(report, notes=(*report.notes, *([_GATE_NOT_TESTED] if gate else [])))
    elif not report.refusal and (unmet := first_unmet_condition(fleet, site, gate)):
        report = replace(report, refusal=unmet.reason)
    report = replace(report, exit_code=ExitCode.REFUSED if report.refusal else ExitCode.OK)
    if options.plan:
        return report
    if report.refusal:
        raise _refused(report.refusal)
    if own or not options.as_json:
        present_plan(replace(report, brief=not own, next_command=""), view_of)
    description = run_summary(filled)
    require_consent(
        f"{description[:1].upper()}{description[1:]} ({fleet.cluster})?", yes=options.yes, environment=fleet.environment
    )
    # The prompt may have been open for hours.
    if (own or not options.yes) and (unmet := first_unmet_condition(fleet, site, gate)):
        raise _refused(unmet.reason)
    polled = {node.name for node in context.facts.responding_nodes}
    # The nodes that have just met the conditions of the first step respond. Without conditions, a new poll decides.
    responding = {condition.test.node for condition in gate}
    if not (responding or polled):
        responding = {node.name for node in fleet.facts().responding_nodes}
    if responding and responding.isdisjoint(polled):
        reason = "the runbook may lack steps, because its nodes did not respond when it was filled in"
        raise Refused(f"refused, no changes were made: {reason}", hint="nodes respond now; run the command again")
    settings = {setting.name: setting.value for setting in filled.settings}
    stored = {"name": filled.name, "set": settings, STARTS_WHAT_RAN: True}
    header = Header(
        format=FORMAT,
        id=new_run_id(fleet),
        procedure=RUNBOOK,
        cluster=fleet.cluster,
        options=json.dumps(stored | {REBUILDS: True} if context.runbook.rebuilds else stored),
        premise=json.dumps(encode(filled)),
        nodes=tuple(names),
        owner=site.owner,
        started=site.time.timestamp(),
        fingerprint=context.facts.fingerprint,
    )
    return _execute(fleet, commands, Logbook(site, header, 1, [], {*names} - polled), options, ())


def _refused(reason: str) -> Refused:
    hint = pvefleet_step("list the runbooks that match the current faults", TaskCall("runbook.list"))
    return Refused(f"refused, no changes were made: {reason}", hint=hint)


def resume(
    fleet: Fleet, known: KnownRuns, run: KnownRun, options: ChangeOptions, commands: ChildCommands | None
) -> RunReport:
    """Resume a run using only its journal. A ``--confirm`` text also counts as consent to resume."""
    if commands is None:
        text = "resume the run from a workstation, or with the agent on this node"
        hint = pvefleet_step(text, TaskCall("run.resume", run.header.id))
        raise UsageError("cannot resume a runbook without access to the other nodes", hint=hint)
    if not (options.yes or options.confirm):
        _ask_consent(fleet, run, "Resume", yes=False)
        # The prompt may have been open for hours, in which the runs of the commands may have been finished or undone.
        known = journal_copies.read_runs(run_context_for(fleet))
    return _execute(fleet, commands, _take_over(fleet, known, run), options, known.runs)


def close(fleet: Fleet, known: KnownRuns, run: KnownRun, options: ChangeOptions) -> RunReport:
    """Abort a run. The changes made by its steps are not reverted."""
    _ask_consent(fleet, run, "Abort", yes=options.yes)
    logbook = _take_over(fleet, known, run)
    logbook.note("", RunState.CLEANED, f"by {logbook.context.owner}")
    report = run_report(KnownRun(run.header, tuple(logbook.entries)))
    review = pvefleet_step(
        "Changes and settings of the completed steps remain in place. To review them", TaskCall("cluster.status")
    )
    still_open = [
        pvefleet_step(f"The run of {child.header.procedure} is still open", TaskCall("run.show", child.header.id))
        for child in runs_of_commands(run.header, known.runs)
        if not child.closed
    ]
    advice = (*report.advice, review, *still_open)
    return replace(report, advice=advice, next_command=advice[-1].command)


def _ask_consent(fleet: Fleet, run: KnownRun, verb: str, *, yes: bool) -> None:
    header = run.header
    question = (
        f"{verb} run {header.id}, started by {header.owner} ({header.cluster}): "
        f"{run_summary(journaled_runbook(header))}?"
    )
    require_consent(question, yes=yes, environment=fleet.environment)


def _take_over(fleet: Fleet, known: KnownRuns, run: KnownRun) -> Logbook:
    unresponsive = {name for name, _ in known.unread}
    return Logbook(run_context_for(fleet), run.header, last_epoch(run.entries) + 1, list(run.entries), unresponsive)


def _execute(
    fleet: Fleet, commands: ChildCommands, logbook: Logbook, options: ChangeOptions, others: Sequence[KnownRun]
) -> RunReport:
    header, past = logbook.header, tuple(logbook.entries)
    filled = journaled_runbook(header)
    surroundings = ClusterIO(fleet, commands, logbook, filled, options, others)
    try:
        with closing(surroundings), journal_copies.mark_active(logbook.context.runs_dir, header.id):
            logbook.note("", TAKEN, taken_by(RunState.DONE, surroundings.operator))
            surroundings.print_event("begun", summary=run_summary(filled))
            run_state = RunbookExecutor(filled.steps, past, surroundings, options.confirm).execute()
            logbook.note("", run_state)
            surroundings.print_event("ended", phase=run_state)
    except KeyboardInterrupt as error:
        with suppress(PvefleetError, KeyboardInterrupt):
            logbook.note("", RunState.PAUSED, "interrupted")
        hint = pvefleet_step("resume the run", TaskCall("run.resume", header.id))
        raise Interrupted(f"run {header.id} was interrupted", hint=hint) from error
    report = run_report(
        KnownRun(header, tuple(logbook.entries)),
        offered_confirmation=surroundings.offered_confirmation,
        blocking_run=surroundings.blocking_run() if run_state is RunState.STOPPED else "",
    )
    if not fleet.environment.interactive:
        report = _usable_without_terminal(report)
    journal_is_local_only = not logbook.held_by and run_state is not RunState.DONE
    note = "No node has a copy of the run journal, so the run can be resumed only from this workstation."
    return replace(report, notes=(note,) if journal_is_local_only else ())


def _usable_without_terminal(report: RunReport) -> RunReport:
    """Return *report* with ``--yes`` in each command that would otherwise ask whether to resume or abort the run."""
    if report.state is RunState.DONE:
        return report
    advice = tuple(
        step.map_call(lambda call: call.plus("--yes")) if step.task in ("run.resume", "run.clean") else step
        for step in report.advice
    )
    return replace(report, advice=advice, next_command=advice[-1].command)
