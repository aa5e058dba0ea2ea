"""``runbook.rehearse``: makes a lab like the cluster, breaks it as the runbook says, and follows that, timed."""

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
"""Seconds that a step is waited for. A cluster may copy its data for a day; on a lab that means it hangs."""
_SETTLES = 90.0
_PAUSE = 2.0
_FAILED_JOBS = (REPLICATION_KEEPS_FAILING, REPLICATION_FAILED)
_NO_FAULTS = (*OF_THE_PAST, GROUPS_NOT_MIGRATED, LINK_SLOW)
"""What tells of the last hour, which the lab was broken in; what only a genuine HA manager does; and how busy the
machine is that the lab runs on."""


@dataclass(frozen=True, slots=True)
class Broken:
    """A lab that was broken for a runbook: with which parameters, since when, and what was wrong before."""

    settings: tuple[str, ...]
    since: float
    before: frozenset[tuple[str, str]]


def rehearse(fleet: Fleet, commands: OwnCommands, name: str, settings: Sequence[str]) -> RehearsalReport:
    """Rehearse a runbook. The cluster is only read."""
    file = in_language(named(fleet.environment, name), ENGLISH)
    look = looked_at(fleet, name, settings, ENGLISH)
    resolved = look.resolved()
    if not is_for(look.runbook, look.templates):
        raise Refused(look.report(resolved).refusal)
    like, own = twin(look.facts), {entry.name: entry.pve_name for entry in fleet.entries}
    fleet.close()
    given = [f"{key}={own.get(value, value)}" for key, value in look.given.items()]
    with tempfile.TemporaryDirectory(prefix="pvefleet-rehearsal-") as folder:
        present_aside(f"starting a local lab modeled on {fleet.cluster}; no changes are made to the cluster")
        with lab_in(Path(folder), fleet.environment, commands, like.spec) as lab:
            for order in like.orders:
                lab.order(*order)
            report, proofs = rehearse_on(lab, str(file.place), broken(lab, str(file.place), given))
    if not report.exit_code:
        try:
            proofs_command.keep(fleet.environment, look.facts.fingerprint, file.name, proofs)
        except OSError as error:
            present_aside(f"could not save the rehearsal's result for runbook.drill: {error.strerror}")
    return replace(report, unlike=like.unlike)


def broken(lab: RehearsalLab, name: str, settings: Sequence[str]) -> Broken:
    """Break a lab for a runbook, once HA has taken up its guests."""
    faults(lab, lambda one: one.code.startswith("HAV") and one.severity is Severity.CRITICAL)
    with lab.fleet() as fleet:
        look = looked_at(fleet, name, settings, ENGLISH)
    resolved = look.resolved(rehearsing=True)
    chosen = {*look.given, *(one.name for one in look.runbook.parameters if one.rehearse)}
    for one in (one for one in resolved.settings if one.name in chosen and not one.value):
        message = f"cannot rehearse: this cluster has no suitable value for parameter {one.name} ({one.about})"
        raise Refused(message, hint=f"add --set {one.name}={one.name.upper()}")
    since = lab.environment.clock()
    lab.play(resolved.templates.lines(look.runbook.lab, "native"))
    before = frozenset((one.code, one.subject) for one in look.findings)
    return Broken(tuple(f"{one.name}={one.value}" for one in resolved.settings if one.name in chosen), since, before)


def faults(lab: RehearsalLab, counts: Callable[[Finding], bool]) -> tuple[Finding, ...]:
    """Return the findings that count, once there are none or the lab has had its time."""
    end = lab.environment.monotonic() + _SETTLES
    with lab.fleet() as fleet:
        while (found := tuple(filter(counts, checked(fleet)[1].findings))) and lab.environment.monotonic() < end:
            # A job that has met a node that was away is tried again by itself, but only after five minutes.
            for job, node in product([one.subject for one in found if one.code in _FAILED_JOBS], fleet.entries):
                lab.order("shell", node.pve_name, shlex.join(("pvesr", "run", "--id", job)) + " || true")
            lab.environment.pause(_PAUSE)
    return found


def is_new(before: Collection[tuple[str, str]]) -> Callable[[Finding], bool]:
    """Return what tells whether a finding is a fault that the lab did not have before it was broken."""
    return lambda one: (
        not (one.severity is Severity.INFO or one.code in _NO_FAULTS or (one.code, one.subject) in before)
    )


def rehearse_on(lab: RehearsalLab, name: str, state: Broken) -> tuple[RehearsalReport, Mapping[int, Proof]]:
    """Follow a runbook on a broken lab, as a person would who says yes and types what is asked for."""
    options = ChangeOptions(yes=True)
    with lab.fleet() as fleet:
        look = looked_at(fleet, name, state.settings, ENGLISH)
        report = begin(fleet, lab.commands, replace(look, runbook=look.runbook.hurried(_LONGEST)), options)
        assert isinstance(report, RunReport)
        here = site_of(replace(fleet, nodes=()))
        (header,) = (one.header for one in _journals(here) if one.header.id == report.id)
        filled = filled_of(header)
        while at := next((one for one in report.steps if awaited(one)), None):
            if awaited(at) == f"{at.id} done":
                lab.act(filled.steps[int(at.id) - 1])
            resumed = resume_run(fleet, report.id, replace(options, confirm=awaited(at)), lab.commands)
            assert isinstance(resumed, RunReport)
            report = resumed
    done = report.state is RunState.DONE
    left = faults(lab, is_new(state.before)) if done else ()
    steps = tuple(_timed(report))
    seconds, code = sum(one.seconds or 0 for one in steps), ExitCode.OK if done and not left else ExitCode.CRITICAL
    said = RehearsalReport(report.cluster, filled.name, state.settings, steps, seconds, left, (), code)
    return said, proofs_command.failovers(_journals(here), since=state.since)


def _journals(site: RunContext) -> tuple[KnownRun, ...]:
    """Return the runs of which the lab's own folder has a copy."""
    known = copies.look(site)
    return (*known.runs, *known.strangers)


def _timed(report: RunReport) -> Iterator[TimedStep]:
    before = moment(report.started)
    for step in report.steps:
        ended = moment(step.at) if step.at else None
        yield TimedStep(step.title, step.phase, step.why, None if ended is None else ended - before)
        before = ended or before
