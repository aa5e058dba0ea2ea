"""``runbook.rehearse``: model a lab on the cluster, inject the runbook's fault, then run the runbook and time it."""

from __future__ import annotations

import shlex
import tempfile
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import product
from pathlib import Path

from pvefleet.app.change import ChangeOptions, site_of
from pvefleet.app.own_commands import OwnCommands
from pvefleet.app.runs import resume_run
from pvefleet.cluster.run import RunReport, RunState
from pvefleet.core.errors import ExitCode, Refused
from pvefleet.core.finding import Finding, Severity
from pvefleet.engine import copies
from pvefleet.engine.copies import KnownRun
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.timeline import moment
from pvefleet.findings.ha import GROUPS_NOT_MIGRATED
from pvefleet.findings.links import LINK_SLOW
from pvefleet.findings.replication import REPLICATION_FAILED, REPLICATION_KEEPS_FAILING
from pvefleet.fleet.fleet import Fleet
from pvefleet.runbooks import proofs_command
from pvefleet.runbooks.checks import OF_THE_PAST
from pvefleet.runbooks.command import looked_at
from pvefleet.runbooks.drill import Proof
from pvefleet.runbooks.filling import is_for
from pvefleet.runbooks.lab_command import RehearsalLab, lab_in
from pvefleet.runbooks.library_command import ENGLISH, in_language, named
from pvefleet.runbooks.report import RehearsalReport, TimedStep
from pvefleet.runbooks.run_command import begin
from pvefleet.runbooks.run_report import awaited, filled_of
from pvefleet.runbooks.twin import twin
from pvefleet.status.check_command import checked
from pvefleet.views.present import present_aside

_LONGEST = 600.0
"""The longest step timeout, in seconds. A real cluster may copy data for a day, but on a lab a long step is hung."""
_SETTLES = 90.0
_PAUSE = 2.0
_FAILED_JOBS = (REPLICATION_KEEPS_FAILING, REPLICATION_FAILED)
_NO_FAULTS = (*OF_THE_PAST, GROUPS_NOT_MIGRATED, LINK_SLOW)
"""Findings that do not fail a rehearsal: those about the last hour, which includes the injected fault; those that only
a real CRM resolves; and those caused by load on the lab's host."""


@dataclass(frozen=True, slots=True)
class Broken:
    """An injected fault: the runbook's parameters, the time of the injection, and the findings that existed before."""

    settings: tuple[str, ...]
    since: float
    before: frozenset[tuple[str, str]]


def rehearse(fleet: Fleet, commands: OwnCommands, name: str, settings: Sequence[str]) -> RehearsalReport:
    """Rehearse a runbook. The cluster is only read."""
    file = in_language(named(fleet.environment, name), ENGLISH)
    context = looked_at(fleet, name, settings, ENGLISH)
    resolved = context.resolved()
    if not is_for(context.runbook, context.templates):
        raise Refused(context.report(resolved).refusal)
    model, pve_names = twin(context.facts), {entry.name: entry.pve_name for entry in fleet.entries}
    fleet.close()
    given = [f"{key}={pve_names.get(value, value)}" for key, value in context.given.items()]
    with tempfile.TemporaryDirectory(prefix="pvefleet-rehearsal-") as folder:
        present_aside(f"starting a local lab modeled on {fleet.cluster}; no changes are made to the cluster")
        with lab_in(Path(folder), fleet.environment, commands, model.spec) as lab:
            for order in model.orders:
                lab.order(*order)
            report, proofs = rehearse_on(lab, str(file.place), broken(lab, str(file.place), given))
    if not report.exit_code:
        try:
            proofs_command.keep(fleet.environment, context.facts.fingerprint, file.name, proofs)
        except OSError as error:
            present_aside(f"could not save the rehearsal's result for runbook.drill: {error.strerror}")
    return replace(report, unlike=model.unlike)


def broken(lab: RehearsalLab, name: str, settings: Sequence[str]) -> Broken:
    """Wait until HA has started its guests, then inject the runbook's fault into the lab."""
    faults(lab, lambda finding: finding.code.startswith("HAV") and finding.severity is Severity.CRITICAL)
    with lab.fleet() as fleet:
        context = looked_at(fleet, name, settings, ENGLISH)
    resolved = context.resolved(rehearsing=True)
    chosen = {*context.given, *(parameter.name for parameter in context.runbook.parameters if parameter.rehearse)}
    for setting in (setting for setting in resolved.settings if setting.name in chosen and not setting.value):
        message = f"cannot rehearse: this cluster has no suitable value for parameter {setting.name} ({setting.about})"
        raise Refused(message, hint=f"add --set {setting.name}={setting.name.upper()}")
    since = lab.environment.clock()
    lab.play(resolved.templates.lines(context.runbook.lab, "native"))
    before = frozenset((finding.code, finding.subject) for finding in context.findings)
    return Broken(
        tuple(f"{setting.name}={setting.value}" for setting in resolved.settings if setting.name in chosen),
        since,
        before,
    )


def faults(lab: RehearsalLab, counts: Callable[[Finding], bool]) -> tuple[Finding, ...]:
    """Poll until no finding satisfies *counts* or the timeout expires. Return the findings that remain."""
    end = lab.environment.monotonic() + _SETTLES
    with lab.fleet() as fleet:
        while (findings := tuple(filter(counts, checked(fleet)[1].findings))) and lab.environment.monotonic() < end:
            # A job that failed on an offline node is retried automatically, but only after five minutes.
            for job, node in product(
                [finding.subject for finding in findings if finding.code in _FAILED_JOBS], fleet.entries
            ):
                lab.order("shell", node.pve_name, shlex.join(("pvesr", "run", "--id", job)) + " || true")
            lab.environment.pause(_PAUSE)
    return findings


def is_new(before: Collection[tuple[str, str]]) -> Callable[[Finding], bool]:
    """Return a predicate for findings that are faults and did not exist before the fault was injected."""
    return lambda finding: (
        not (
            finding.severity is Severity.INFO or finding.code in _NO_FAULTS or (finding.code, finding.subject) in before
        )
    )


def rehearse_on(lab: RehearsalLab, name: str, state: Broken) -> tuple[RehearsalReport, Mapping[int, Proof]]:
    """Run a runbook on a lab with an injected fault, as an operator who answers yes and gives every confirmation."""
    options = ChangeOptions(yes=True)
    with lab.fleet() as fleet:
        context = looked_at(fleet, name, state.settings, ENGLISH)
        report = begin(fleet, lab.commands, replace(context, runbook=context.runbook.hurried(_LONGEST)), options)
        assert isinstance(report, RunReport)
        local_context = site_of(replace(fleet, nodes=()))
        (header,) = (run.header for run in _journals(local_context) if run.header.id == report.id)
        filled = filled_of(header)
        while paused := next((step for step in report.steps if awaited(step)), None):
            if awaited(paused) == f"{paused.id} done":
                lab.act(filled.steps[int(paused.id) - 1])
            resumed = resume_run(fleet, report.id, replace(options, confirm=awaited(paused)), lab.commands)
            assert isinstance(resumed, RunReport)
            report = resumed
    done = report.state is RunState.DONE
    remaining = faults(lab, is_new(state.before)) if done else ()
    steps = tuple(_timed(report))
    seconds, code = (
        sum(step.seconds or 0 for step in steps),
        ExitCode.OK if done and not remaining else ExitCode.CRITICAL,
    )
    rehearsal = RehearsalReport(report.cluster, filled.name, state.settings, steps, seconds, remaining, (), code)
    return rehearsal, proofs_command.failovers(_journals(local_context), since=state.since)


def _journals(site: RunContext) -> tuple[KnownRun, ...]:
    """Return the runs that have a journal in the lab's local state directory."""
    known = copies.look(site)
    return (*known.runs, *known.strangers)


def _timed(report: RunReport) -> Iterator[TimedStep]:
    before = moment(report.started)
    for step in report.steps:
        ended = moment(step.at) if step.at else None
        yield TimedStep(step.title, step.phase, step.why, None if ended is None else ended - before)
        before = ended or before
