"""Build the report of a runbook's run. The journal header contains the filled-in steps."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator

from pvefleet.cluster.runs.report import CLOSED, PASSED, RunReport, RunState, RunStep
from pvefleet.core.advice import NextStep, hint_steps, pvefleet_step, remark, run_next, suggest
from pvefleet.core.errors import NotUnderstood
from pvefleet.core.program import PROGRAM
from pvefleet.engine.codec import decode
from pvefleet.engine.journal import Entry, Header
from pvefleet.engine.journal import run_state as state
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.run_report import WAITING
from pvefleet.engine.state_machine import Phase
from pvefleet.runbooks.filled import FilledRunbook, FilledStep
from pvefleet.runbooks.plain_text import strip_markup


def journaled_runbook(header: Header) -> FilledRunbook:
    """Return the filled-in runbook that is stored in a run's journal header."""
    try:
        return decode(FilledRunbook, json.loads(header.premise))
    except ValueError as error:
        raise NotUnderstood(
            f"run {header.id}: {error}", hint="resume the run with the version of pvefleet that started it"
        ) from error


def run_summary(filled: FilledRunbook) -> str:
    """Return the one-line summary of the run, in the same form as a procedure's."""
    subject = "".join(f", {setting.name} {setting.value}" for setting in filled.settings[:1])
    return f"run runbook {filled.name}{subject}"


def run_report(run: KnownRun) -> RunReport:
    """Return the state of each step, who confirmed it, and the commands that continue the run."""
    header, filled, run_state = run.header, journaled_runbook(run.header), state(run.entries)
    last = {entry.step: entry for entry in run.entries if entry.step and entry.phase != Phase.RESULT}
    steps = tuple(_step(step, last.get(step.id)) for step in filled.steps)
    current = next(
        ((step, shown) for step, shown in zip(filled.steps, steps, strict=True) if shown.phase not in PASSED), None
    )
    next_steps = run_next(filled.then) if run_state is RunState.DONE else ()
    if run_state not in CLOSED:
        abort = pvefleet_step(
            "", f"{PROGRAM} run.clean --run {header.id}", condition="To abort the run and keep its changes"
        )
        next_steps = (abort, *_next_steps(header.id, current))
    return RunReport(
        id=header.id,
        cluster=header.cluster,
        procedure=header.procedure,
        state=run_state,
        owner=header.owner,
        started=header.started,
        steps=steps,
        advice=next_steps,
        summary=run_summary(filled),
        next_command=next_steps[-1].command if next_steps else "",
    )


def _step(step: FilledStep, entry: Entry | None) -> RunStep:
    if entry is None:
        return RunStep(step.id, strip_markup(step.title), WAITING, "", "")
    return RunStep(step.id, strip_markup(step.title), entry.phase, entry.reason, entry.at, awaits=entry.awaits)


def awaited_confirmation(step: RunStep) -> str:
    """Return the ``--confirm`` text that a paused step waits for, or an empty string."""
    return step.awaits


def _next_steps(run: str, current: tuple[FilledStep, RunStep] | None) -> Iterator[NextStep]:
    """Yield the options for continuing from the current step, with the most likely option last."""

    def resume(text: str = "") -> str:
        return f"{PROGRAM} run.resume {run}" + (f" --confirm {shlex.quote(text)}" if text else "")

    if current is None:
        yield suggest(resume())
        return
    step, shown = current
    text = awaited_confirmation(shown)
    if text == f"{step.id} yes":
        yield pvefleet_step("", resume(f"{step.id} no"), condition=f"{strip_markup(step.ask)} If not")
    elif text == f"{step.id} done":
        yield remark(strip_markup(step.human))
    elif shown.phase in (Phase.REFUSED, Phase.STUCK):
        yield from hint_steps(strip_markup(step.otherwise))
        yield pvefleet_step("", resume(f"{step.id} done"), condition=f"If you have completed step {step.id} manually")
    yield suggest(resume(text))
