"""The run of a runbook as an operator is shown it. Its header has the steps as they were filled in."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator

from pvefleet.cluster.run import CLOSED, PASSED, RunReport, RunState, RunStep
from pvefleet.core.errors import NotUnderstood
from pvefleet.core.program import PROGRAM
from pvefleet.engine.codec import decode
from pvefleet.engine.copies import KnownRun
from pvefleet.engine.drive import Phase
from pvefleet.engine.journal import Entry, Header, state
from pvefleet.engine.shown import WAITING
from pvefleet.runbooks.filled import Filled, FilledStep
from pvefleet.runbooks.plain_text import plain


def filled_of(header: Header) -> Filled:
    """Return the runbook that a run follows."""
    try:
        return decode(Filled, json.loads(header.premise))
    except ValueError as error:
        raise NotUnderstood(
            f"run {header.id}: {error}", hint="resume the run with the version of pvefleet that started it"
        ) from error


def summary(filled: Filled) -> str:
    """Return what it does, as every run says it."""
    about = "".join(f", {one.name} {one.value}" for one in filled.settings[:1])
    return f"run runbook {filled.name}{about}"


def run_report(run: KnownRun) -> RunReport:
    """Return what has become of each step, who ticked it off, and how the run goes on."""
    header, filled, now = run.header, filled_of(run.header), state(run.entries)
    last = {one.step: one for one in run.entries if one.step and one.phase != Phase.RESULT}
    steps = tuple(_step(step, last.get(step.id)) for step in filled.steps)
    at = next(
        ((step, shown) for step, shown in zip(filled.steps, steps, strict=True) if shown.phase not in PASSED), None
    )
    ways: tuple[str, ...] = (filled.then,) if now is RunState.DONE and filled.then else ()
    if now not in CLOSED:
        abort = f"To abort the run and keep its changes: {PROGRAM} run.clean --run {header.id}"
        ways = (abort, *_ways(header.id, at))
    return RunReport(
        id=header.id,
        cluster=header.cluster,
        procedure=header.procedure,
        state=now,
        owner=header.owner,
        started=header.started,
        steps=steps,
        next=ways,
        summary=summary(filled),
        next_command=ways[-1] if ways else "",
    )


def _step(step: FilledStep, entry: Entry | None) -> RunStep:
    if entry is None:
        return RunStep(step.id, plain(step.title), WAITING, "", "")
    return RunStep(step.id, plain(step.title), entry.phase, entry.reason, entry.at, awaits=entry.awaits)


def awaited(step: RunStep) -> str:
    """Return the ``--confirm`` text that a paused step waits for, or an empty string."""
    return step.awaits


def _ways(run: str, at: tuple[FilledStep, RunStep] | None) -> Iterator[str]:
    """Yield how it can go on from the step at which it stands, the likeliest last."""

    def resume(text: str = "") -> str:
        return f"{PROGRAM} run.resume {run}" + (f" --confirm {shlex.quote(text)}" if text else "")

    if at is None:
        yield resume()
        return
    step, shown = at
    text = awaited(shown)
    if text == f"{step.id} yes":
        yield f"{plain(step.ask)} If not: {resume(f'{step.id} no')}"
    elif text == f"{step.id} done":
        yield plain(step.human)
    elif shown.phase in (Phase.REFUSED, Phase.STUCK):
        yield f"If you have completed step {step.id} manually: {resume(f'{step.id} done')}"
    yield resume(text)
