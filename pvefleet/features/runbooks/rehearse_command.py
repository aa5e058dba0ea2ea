"""``runbook.rehearse``: model a lab on the cluster, inject the runbook's fault, then run the runbook and time it."""

from __future__ import annotations

import shlex
import sys
import tempfile
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import product
from pathlib import Path

from pvefleet.cli.change import ChangeOptions, run_context_for
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.runs import resume_run
from pvefleet.cli.views.present import present_note
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import ExitCode, Refused
from pvefleet.core.finding import Finding, Severity
from pvefleet.core.findings.ha import GROUPS_NOT_MIGRATED
from pvefleet.core.findings.links import LINK_HIGH_LATENCY
from pvefleet.core.findings.replication import REPLICATION_FAILED, REPLICATION_KEEPS_FAILING
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import journal_copies
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.timeline import unix_time
from pvefleet.features.drill.predict import PastRecovery
from pvefleet.features.runbooks import recovery_history_command
from pvefleet.features.runbooks.filling import applies_to_cluster
from pvefleet.features.runbooks.lab_command import RehearsalLab, open_lab
from pvefleet.features.runbooks.lab_model import model_lab
from pvefleet.features.runbooks.library_command import ENGLISH, in_language, named
from pvefleet.features.runbooks.list_show_print_command import load_runbook_context
from pvefleet.features.runbooks.matching import HISTORICAL_CODES
from pvefleet.features.runbooks.report import RehearsalReport, TimedStep
from pvefleet.features.runbooks.run_command import start_run
from pvefleet.features.runbooks.run_report import journaled_runbook
from pvefleet.features.status.check_command import run_checks

_MAX_STEP_SECONDS = 600.0
"""The longest step timeout, in seconds. A real cluster may copy data for a day, but on a lab a long step is hung."""
_SETTLE_TIMEOUT = 90.0
_POLL_INTERVAL = 2.0
_FAILED_JOBS = (REPLICATION_KEEPS_FAILING, REPLICATION_FAILED)
_IGNORED_CODES = (*HISTORICAL_CODES, GROUPS_NOT_MIGRATED, LINK_HIGH_LATENCY)
"""Findings that do not fail a rehearsal: those about the last hour, which includes the injected fault; those that only
a real CRM resolves; and those caused by load on the lab's host."""


@dataclass(frozen=True, slots=True)
class InjectedFault:
    """An injected fault: the runbook's parameters, the time of the injection, and the findings that existed before."""

    settings: tuple[str, ...]
    injected_at: float
    earlier_findings: frozenset[tuple[str, str]]


def rehearse_runbook(fleet: Fleet, commands: ChildCommands, name: str, settings: Sequence[str]) -> RehearsalReport:
    """Rehearse a runbook. The cluster is only read."""
    file = in_language(named(fleet.environment, name), ENGLISH)
    if file.read().site_parameter:
        test = pvefleet_step("test the restores on the standby", TaskCall("guest.restore @all --from CLUSTER --test"))
        raise Refused(f"cannot rehearse {file.name}: it involves two clusters, but the lab models one", hint=test)
    if not sys.platform.startswith("linux"):
        raise Refused("a rehearsal requires Linux namespaces, which this system does not have. Run it in a Linux VM")
    context = load_runbook_context(fleet, name, settings, ENGLISH)
    resolved = context.resolve_parameters()
    if not applies_to_cluster(context.runbook, context.templates):
        raise Refused(context.report(resolved).refusal)
    model, pve_names = model_lab(context.facts), {entry.name: entry.pve_name for entry in fleet.entries}
    fleet.close()
    given = [f"{key}={pve_names.get(value, value)}" for key, value in context.given.items()]
    with tempfile.TemporaryDirectory(prefix="pvefleet-rehearsal-") as folder:
        present_note(f"starting a local lab modeled on {fleet.cluster}; no changes are made to the cluster")
        with open_lab(Path(folder), fleet.environment, commands, model.spec) as lab:
            for order in model.requests:
                lab.request(*order)
            report, proofs = rehearse_on(lab, str(file.place), inject_fault(lab, str(file.place), given))
    if not report.exit_code:
        try:
            recovery_history_command.record_rehearsal(fleet.environment, context.facts.fingerprint, file.name, proofs)
        except OSError as error:
            present_note(f"could not save the rehearsal's result for runbook.drill: {error.strerror}")
    return replace(report, unlike=model.differences)


def inject_fault(lab: RehearsalLab, name: str, settings: Sequence[str]) -> InjectedFault:
    """Wait until HA has started its guests, then inject the runbook's fault into the lab."""
    remaining_faults(lab, lambda finding: finding.code.startswith("HAV") and finding.severity is Severity.CRITICAL)
    with lab.fleet() as fleet:
        context = load_runbook_context(fleet, name, settings, ENGLISH)
    context = replace(context, templates=context.templates.with_values({"lab_directory": str(lab.directory)}))
    resolved = context.resolve_parameters(rehearsing=True)
    chosen = {*context.given, *(parameter.name for parameter in context.runbook.parameters if parameter.rehearse)}
    for setting in (setting for setting in resolved.settings if setting.name in chosen and not setting.value):
        message = f"cannot rehearse: this cluster has no suitable value for parameter {setting.name} ({setting.about})"
        raise Refused(message, hint=f"add --set {setting.name}={setting.name.upper()}")
    since = lab.environment.clock()
    lab.run_lines(resolved.templates.lines(context.runbook.lab, "native"))
    before = frozenset((finding.code, finding.subject) for finding in context.findings)
    return InjectedFault(
        tuple(f"{setting.name}={setting.value}" for setting in resolved.settings if setting.name in chosen),
        since,
        before,
    )


def remaining_faults(lab: RehearsalLab, is_fault: Callable[[Finding], bool]) -> tuple[Finding, ...]:
    """Poll until no finding satisfies *is_fault* or the timeout expires. Return the findings that remain."""
    end = lab.environment.monotonic() + _SETTLE_TIMEOUT
    with lab.fleet() as fleet:
        while (
            findings := tuple(filter(is_fault, run_checks(fleet)[1].findings))
        ) and lab.environment.monotonic() < end:
            # A job that failed on an offline node is retried automatically, but only after five minutes.
            for job, node in product(
                [finding.subject for finding in findings if finding.code in _FAILED_JOBS], fleet.entries
            ):
                lab.request("shell", node.pve_name, shlex.join(("pvesr", "run", "--id", job)) + " || true")
            lab.environment.pause(_POLL_INTERVAL)
    return findings


def new_fault_filter(before: Collection[tuple[str, str]]) -> Callable[[Finding], bool]:
    """Return a predicate for findings that are faults and did not exist before the fault was injected."""
    return lambda finding: (
        not (
            finding.severity is Severity.INFO
            or finding.code in _IGNORED_CODES
            or (finding.code, finding.subject) in before
        )
    )


def rehearse_on(
    lab: RehearsalLab, name: str, fault: InjectedFault
) -> tuple[RehearsalReport, Mapping[int, PastRecovery]]:
    """Run a runbook on a lab with an injected fault, as an operator who answers yes and gives every confirmation."""
    options = ChangeOptions(yes=True)
    with lab.fleet() as fleet:
        context = load_runbook_context(fleet, name, fault.settings, ENGLISH)
        report = start_run(
            fleet, lab.commands, replace(context, runbook=context.runbook.with_max_timeout(_MAX_STEP_SECONDS)), options
        )
        assert isinstance(report, RunReport)
        local_context = run_context_for(replace(fleet, nodes=()))
        (header,) = (run.header for run in _journals(local_context) if run.header.id == report.id)
        filled = journaled_runbook(header)
        while paused := next((step for step in report.steps if step.awaits), None):
            if paused.awaits == f"{paused.id} done":
                lab.simulate_manual_step(filled.steps[int(paused.id) - 1])
            resumed = resume_run(fleet, report.id, replace(options, confirm=paused.awaits), lab.commands)
            assert isinstance(resumed, RunReport)
            report = resumed
    done = report.state is RunState.DONE
    remaining = remaining_faults(lab, new_fault_filter(fault.earlier_findings)) if done else ()
    steps = tuple(_timed_steps(report))
    seconds, code = (
        sum(step.seconds or 0 for step in steps),
        ExitCode.OK if done and not remaining else ExitCode.CRITICAL,
    )
    rehearsal = RehearsalReport(report.cluster, filled.name, fault.settings, steps, seconds, remaining, (), code)
    return rehearsal, recovery_history_command.last_failovers(_journals(local_context), since=fault.injected_at)


def _journals(site: RunContext) -> tuple[KnownRun, ...]:
    """Return the runs that have a journal in the lab's local state directory."""
    known = journal_copies.read_runs(site)
    return (*known.runs, *known.foreign_runs)


def _timed_steps(report: RunReport) -> Iterator[TimedStep]:
    before = unix_time(report.started)
    for step in report.steps:
        ended = unix_time(step.at) if step.at else None
        yield TimedStep(step.title, step.phase, step.why, None if ended is None else ended - before)
        before = ended or before
