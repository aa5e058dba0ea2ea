"""``runbook.run``, and what ``run.*`` do with such a run: begin it, go on with it anywhere, close it."""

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
    """Fill a runbook in, show it, ask, and follow it as far as it goes; with ``--plan`` return it as it is shown."""
    look = replace(looked_at(fleet, name, settings, language), accept=options.accept)
    report = begin(fleet, commands, look, options)
    if isinstance(report, RunbookReport):
        # If *name* is a path, the bare name may select another runbook.
        return replace(report, next_command=report.next_command.replace(f" {look.runbook.name}", f" {name}", 1))
    return report


def begin(fleet: Fleet, commands: OwnCommands, look: Look, options: ChangeOptions) -> RunReport | RunbookReport:
    """Do the same for one that has been looked at."""
    resolved = look.resolved()
    require_all(look.runbook, resolved)
    report = look.report(resolved)
    filled, names = report.runbook, [node.name for node in fleet.nodes]
    for mistake in command_mistakes(filled, commands.read, names):
        raise UsageError(f"{look.runbook.file}: {mistake}", hint="no step was run")
    site, first, own = site_of(fleet), filled.steps[:1], look.runbook.own
    gate = [one for step in first if not (step.when or step.follows) for one in step.before]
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
    what = summary(filled)
    consent(f"{what[:1].upper()}{what[1:]} ({fleet.cluster})?", yes=options.yes, environment=fleet.environment)
    if own and (unmet := first_unmet(site, gate)):
        raise _refused(unmet.why)
    header = Header(
        format=FORMAT,
        id=new_run(fleet),
        procedure=RUNBOOK,
        cluster=fleet.cluster,
        options=json.dumps({"name": filled.name, "set": {one.name: one.value for one in filled.settings}}),
        premise=json.dumps(encode(filled)),
        nodes=tuple(names),
        owner=site.owner,
        started=site.time.timestamp(),
        fingerprint=look.facts.fingerprint,
    )
    silent = {node.name for node in look.facts.nodes if not node.responded}
    return _follow(fleet, commands, Logbook(site, header, 1, [], silent), options, ())


def _refused(reason: str) -> Refused:
    hint = f"list the runbooks that match the current faults: {PROGRAM} runbook.list"
    return Refused(f"refused, no changes were made: {reason}", hint=hint)


def resume(
    fleet: Fleet, known: Known, run: KnownRun, options: ChangeOptions, commands: OwnCommands | None
) -> RunReport:
    """Go on with a run, by its journal alone. A text that it waits for is consent, too."""
    if commands is None:
        hint = f"resume the run from a workstation, or with the agent on this node: pvefleet run.resume {run.header.id}"
        raise UsageError("cannot resume a runbook without access to the other nodes", hint=hint)
    _ask(fleet, run, "Resume", yes=options.yes or bool(options.confirm))
    return _follow(fleet, commands, _taken_over(fleet, known, run), options, known.runs)


def close(fleet: Fleet, known: Known, run: KnownRun, options: ChangeOptions) -> RunReport:
    """Give a run up. What its steps have done stays."""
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
    silent = {name for name, _ in known.unread}
    return Logbook(site_of(fleet), run.header, last_epoch(run.entries) + 1, list(run.entries), silent)


def _follow(
    fleet: Fleet, commands: OwnCommands, logbook: Logbook, options: ChangeOptions, others: Sequence[KnownRun]
) -> RunReport:
    header, past = logbook.header, tuple(logbook.entries)
    filled = filled_of(header)
    around = AtWork(fleet, commands, logbook, filled, options, others)
    try:
        with copies.at_work(logbook.site.folder, header.id):
            logbook.note("", TAKEN, taken_by(RunState.DONE, around.who))
            around.tell("begun", summary=summary(filled))
            now = Follower(filled.steps, past, around, options.confirm).follow()
            logbook.note("", now)
            around.tell("ended", phase=now)
    except KeyboardInterrupt as error:
        with suppress(PvefleetError, KeyboardInterrupt):
            logbook.note("", RunState.PAUSED, "interrupted")
        hint = f"resume the run: {PROGRAM} run.resume {header.id}"
        raise Interrupted(f"run {header.id} was interrupted", hint=hint) from error
    report = run_report(KnownRun(header, tuple(logbook.entries)))
    alone = not logbook.held_by and now is not RunState.DONE
    note = "No node has a copy of the run journal, so the run can be resumed only from this workstation."
    return replace(report, notes=(note,) if alone else ())
