"""``runbook.run``, and the ``run.*`` operations on a runbook's run: start it, resume it from any host, or abort it."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from pvefleet.app.change import ChangeOptions, new_run, site_of
from pvefleet.app.consent import consent
from pvefleet.app.own_commands import OwnCommands
from pvefleet.app.registry import view_of
from pvefleet.cluster.run import RunReport, RunState
from pvefleet.core.errors import ExitCode, Interrupted, PvefleetError, Refused, UsageError
from pvefleet.core.program import PROGRAM
from pvefleet.engine import copies
from pvefleet.engine.codec import encode
from pvefleet.engine.copies import Known, KnownRun
from pvefleet.engine.journal import FORMAT, RUNBOOK, TAKEN, Header, last_epoch, taken_by
from pvefleet.engine.logbook import Logbook
from pvefleet.fleet.fleet import Fleet
from pvefleet.runbooks.command import Look, looked_at
from pvefleet.runbooks.following import Follower
from pvefleet.runbooks.lint import command_mistakes
from pvefleet.runbooks.parameters import require_all
from pvefleet.runbooks.report import RunbookReport
from pvefleet.runbooks.run_report import filled_of, run_report, summary
from pvefleet.runbooks.surroundings_command import AtWork, first_unmet
from pvefleet.views.present import present_plan

shown = run_report
_GATE_NOT_TESTED = "The conditions of step 1 were not tested: nothing from this file runs until you confirm the run."


def run(
    fleet: Fleet, commands: OwnCommands, name: str, *, settings: Sequence[str], language: str, options: ChangeOptions
) -> RunReport | RunbookReport:
    """Fill in a runbook, show it, ask for consent and run it until it ends or stops. ``--plan`` only returns it."""
    context = replace(looked_at(fleet, name, settings, language), accept=options.accept)
    report = begin(fleet, commands, context, options)
    if isinstance(report, RunbookReport):
        # If *name* is a path, the bare name may select another runbook.
        return replace(report, next_command=report.next_command.replace(f" {context.runbook.name}", f" {name}", 1))
    return report


def begin(fleet: Fleet, commands: OwnCommands, look: Look, options: ChangeOptions) -> RunReport | RunbookReport:
    """Do the work of :func:`run` for a runbook and a cluster that have already been read."""
    resolved = look.resolved()
    require_all(look.runbook, resolved)
    report = look.report(resolved)
    filled, names = report.runbook, [node.name for node in fleet.nodes]
    for mistake in command_mistakes(filled, commands.read, names):
        raise UsageError(f"{look.runbook.file}: {mistake}", hint="no step was run")
    site, first, own = site_of(fleet), filled.steps[:1], look.runbook.own
    gate = [condition for step in first if not (step.when or step.follows) for condition in step.before]
    if own:
        # A test runs as root. The tests in a user's file run only after the operator has seen and accepted them.
        report = replace(report, notes=(*report.notes, *([_GATE_NOT_TESTED] if gate else [])))
    elif not report.refusal and (unmet := first_unmet(site, gate)):
        report = replace(report, refusal=unmet.why)
    report = replace(report, exit_code=ExitCode.REFUSED if report.refusal else ExitCode.OK)
    if options.plan:
        return report
    if report.refusal:
        raise _refused(report.refusal)
    if own or not options.as_json:
        present_plan(replace(report, brief=not own, next_command=""), view_of)
    description = summary(filled)
    consent(
        f"{description[:1].upper()}{description[1:]} ({fleet.cluster})?", yes=options.yes, environment=fleet.environment
    )
    if own and (unmet := first_unmet(site, gate)):
        raise _refused(unmet.why)
    header = Header(
        format=FORMAT,
        id=new_run(fleet),
        procedure=RUNBOOK,
        cluster=fleet.cluster,
        options=json.dumps({"name": filled.name, "set": {setting.name: setting.value for setting in filled.settings}}),
        premise=json.dumps(encode(filled)),
        nodes=tuple(names),
        owner=site.owner,
        started=site.time.timestamp(),
        fingerprint=look.facts.fingerprint,
    )
    unresponsive = {node.name for node in look.facts.nodes if not node.responded}
    return _follow(fleet, commands, Logbook(site, header, 1, [], unresponsive), options, ())


def _refused(reason: str) -> Refused:
    hint = f"list the runbooks that match the current faults: {PROGRAM} runbook.list"
    return Refused(f"refused, no changes were made: {reason}", hint=hint)


def resume(
    fleet: Fleet, known: Known, run: KnownRun, options: ChangeOptions, commands: OwnCommands | None
) -> RunReport:
    """Resume a run using only its journal. A ``--confirm`` text also counts as consent to resume."""
    if commands is None:
        hint = f"resume the run from a workstation, or with the agent on this node: pvefleet run.resume {run.header.id}"
        raise UsageError("cannot resume a runbook without access to the other nodes", hint=hint)
    _ask(fleet, run, "Resume", yes=options.yes or bool(options.confirm))
    return _follow(fleet, commands, _taken_over(fleet, known, run), options, known.runs)


def close(fleet: Fleet, known: Known, run: KnownRun, options: ChangeOptions) -> RunReport:
    """Abort a run. The changes made by its steps are not reverted."""
    _ask(fleet, run, "Abort", yes=options.yes)
    logbook = _taken_over(fleet, known, run)
    logbook.note("", RunState.CLEANED, f"by {logbook.site.owner}")
    report = run_report(KnownRun(run.header, tuple(logbook.entries)))
    note = f"Changes and settings of the completed steps remain in place. To review them: {PROGRAM} cluster.status"
    return replace(report, notes=(note,))


def _ask(fleet: Fleet, run: KnownRun, verb: str, *, yes: bool) -> None:
    header = run.header
    question = f"{verb} run {header.id}, started by {header.owner} ({header.cluster}): {summary(filled_of(header))}?"
    consent(question, yes=yes, environment=fleet.environment)


def _taken_over(fleet: Fleet, known: Known, run: KnownRun) -> Logbook:
    unresponsive = {name for name, _ in known.unread}
    return Logbook(site_of(fleet), run.header, last_epoch(run.entries) + 1, list(run.entries), unresponsive)


def _follow(
    fleet: Fleet, commands: OwnCommands, logbook: Logbook, options: ChangeOptions, others: Sequence[KnownRun]
) -> RunReport:
    header, past = logbook.header, tuple(logbook.entries)
    filled = filled_of(header)
    surroundings = AtWork(fleet, commands, logbook, filled, options, others)
    try:
        with copies.at_work(logbook.site.folder, header.id):
            logbook.note("", TAKEN, taken_by(RunState.DONE, surroundings.who))
            surroundings.tell("begun", summary=summary(filled))
            run_state = Follower(filled.steps, past, surroundings, options.confirm).follow()
            logbook.note("", run_state)
            surroundings.tell("ended", phase=run_state)
    except KeyboardInterrupt as error:
        with suppress(PvefleetError, KeyboardInterrupt):
            logbook.note("", RunState.PAUSED, "interrupted")
        hint = f"resume the run: {PROGRAM} run.resume {header.id}"
        raise Interrupted(f"run {header.id} was interrupted", hint=hint) from error
    report = run_report(KnownRun(header, tuple(logbook.entries)))
    journal_is_local_only = not logbook.held_by and run_state is not RunState.DONE
    note = "No node has a copy of the run journal, so the run can be resumed only from this workstation."
    return replace(report, notes=(note,) if journal_is_local_only else ())
