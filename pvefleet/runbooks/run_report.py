"""The run of a runbook as an operator is shown it. Its header has the steps as they were filled in."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator

from pvefleet.cluster.run import CLOSED, PASSED, RunReport, RunState, RunStep
from pvefleet.core.errors import NotUnderstood
from pvefleet.engine.codec import decode
from pvefleet.engine.copies import KnownRun
from pvefleet.engine.drive import Phase
from pvefleet.engine.journal import Header, state
from pvefleet.engine.shown import WAITING
from pvefleet.runbooks.filled import Filled, FilledStep
from pvefleet.runbooks.following import WAITS
from pvefleet.runbooks.plain_text import plain


def filled_of(header: Header) -> Filled:
    """Return the runbook that a run follows."""
    try:
        return decode(Filled, json.loads(header.premise))
    except ValueError as error:
        raise NotUnderstood(
            f"run {header.id}: {error}", hint="go on with the version of pvefleet that started it"
        ) from error


def summary(filled: Filled) -> str:
    """Return what it does, as every run says it."""
    about = "".join(f", {one.name} {one.value}" for one in filled.settings[:1])
    return f"follow runbook {filled.name}{about}"


def run_report(run: KnownRun) -> RunReport:
    """Return what has become of each step, who ticked it off, and how the run goes on."""
    header, filled, now = run.header, filled_of(run.header), state(run.entries)
    last = {one.step: one for one in run.entries if one.step and one.phase != Phase.RESULT}
    steps = tuple(
        RunStep(step.id, plain(step.title), *((one.phase, one.why, one.at) if one else (WAITING, "", "")))
        for step in filled.steps
        for one in (last.get(step.id),)
    )
    at = next(
        ((step, shown) for step, shown in zip(filled.steps, steps, strict=True) if shown.phase not in PASSED), None
    )
    ways: tuple[str, ...] = (filled.then,) if now is RunState.DONE and filled.then else ()
    if now not in CLOSED:
        ways = (f"give it up, and keep what was done: fab run.clean --run {header.id}", *_ways(header.id, at))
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


def awaited(step: RunStep) -> str:
    """Return the text that a step waits for; empty for none."""
    return step.why.removeprefix(WAITS) if step.phase == Phase.PAUSED and step.why.startswith(WAITS) else ""


def _ways(run: str, at: tuple[FilledStep, RunStep] | None) -> Iterator[str]:
    """Yield how it can go on from the step at which it stands, the likeliest last."""

    def resume(text: str = "") -> str:
        return f"fab run.resume {run}" + (f" --confirm {shlex.quote(text)}" if text else "")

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
        yield f"if you have done step {step.id} by hand: {resume(f'{step.id} done')}"
    yield resume(text)
