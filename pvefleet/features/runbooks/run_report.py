"""Build the report of a runbook's run. The journal header contains the filled-in steps."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from pvefleet.core.advice import NextStep, hint_steps, pvefleet_step, remark, run_next, suggest
from pvefleet.core.command_ids import command_id, is_run_of_command
from pvefleet.core.errors import NotUnderstood
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.codec import decode
from pvefleet.engine.journal import Entry, Header
from pvefleet.engine.journal import run_state as state
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.repeated_failures import seconds_since_same_failure
from pvefleet.engine.reports.runs import CLOSED, PASSED, RunReport, RunState, RunStep
from pvefleet.engine.run_report import WAITING
from pvefleet.engine.state_machine import Phase
from pvefleet.features.runbooks.filled import FilledRunbook, FilledStep, split_cluster_option
from pvefleet.features.runbooks.plain_text import strip_markup
from pvefleet.features.runbooks.premise import is_premise_lost, with_default_premise

STARTS_WHAT_RAN = "starts_what_ran"
"""The key in a run's options that says that its failovers and restores start by default what was running."""


def journaled_runbook(header: Header) -> FilledRunbook:
    """Return the filled-in runbook that is stored in a run's journal header."""
    try:
        stored, options = json.loads(header.premise), json.loads(header.options)
        filled = decode(FilledRunbook, stored)
    except ValueError as error:
        raise NotUnderstood(
            f"run {header.id}: {error}", hint="resume the run with the version of pvefleet that started it"
        ) from error
    if STARTS_WHAT_RAN not in options:
        filled = replace(filled, steps=tuple(map(_with_onboot_default, filled.steps)))
    if any("premise" in step for step in stored["steps"]):
        return filled
    # Releases up to 0.5 store no premise.
    return replace(filled, steps=with_default_premise(filled.steps))


def _with_onboot_default(step: FilledStep) -> FilledStep:
    """Spell out the ``--start`` that a failover or a restore had by default up to release 0.6."""
    commands = []
    for command in step.pvefleet:
        task, *arguments = split_cluster_option(command)[1]
        has_option = any(argument.partition("=")[0] == "--start" for argument in arguments)
        needs_option = task.partition(".")[0] in ("guest", "vm", "ct") and task.endswith((".failover", ".restore"))
        commands.append((*command, "--start", "onboot") if needs_option and not has_option else command)
    return replace(step, pvefleet=tuple(commands))


def runs_of_commands(header: Header, runs: Iterable[KnownRun]) -> list[KnownRun]:
    """Return those of the *runs* that the commands of a runbook's run have started."""
    steps = journaled_runbook(header).steps
    ids = [command_id(header.id, step.id, number) for step in steps for number in range(len(step.pvefleet))]
    return [run for run in runs if any(is_run_of_command(run.header.id, own_id) for own_id in ids)]


def run_summary(filled: FilledRunbook) -> str:
    """Return the one-line summary of the run, in the same form as a procedure's."""
    subject = "".join(f", {setting.name} {setting.value}" for setting in filled.settings[:1])
    return f"run runbook {filled.name}{subject}"


def run_report(run: KnownRun, *, offered_confirmation: str = "", blocking_run: str = "") -> RunReport:
    """Return the state of each step, who confirmed it, and the commands that continue the run.

    Args:
        offered_confirmation: a command's confirmation text that the last line may contain, because the operator has
            just seen its plan.
        blocking_run: the ID of another run that holds the lease.
    """
    header, filled, run_state = run.header, journaled_runbook(run.header), state(run.entries)
    last = {entry.step: entry for entry in run.entries if entry.step and entry.phase != Phase.RESULT}
    steps = tuple(_step(step, last.get(step.id)) for step in filled.steps)
    current = next(
        ((step, shown) for step, shown in zip(filled.steps, steps, strict=True) if shown.phase not in PASSED), None
    )
    next_steps = run_next(filled.next_command) if run_state is RunState.DONE else ()
    if run_state not in CLOSED:
        next_steps = tuple(_next_steps(header.id, current, offered_confirmation, blocking_run, run.entries))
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


def _next_steps(
    run: str,
    current: tuple[FilledStep, RunStep] | None,
    offered_confirmation: str,
    blocking_run: str,
    entries: Sequence[Entry],
) -> Iterator[NextStep]:
    """Yield the options for continuing from the current step. The last option is safe to run without a decision."""

    def resume(text: str = "") -> TaskCall:
        return TaskCall("run.resume", run, *(("--confirm", text) if text else ()))

    close = TaskCall("run.clean --run", run)
    if current and current[1].phase == Phase.REFUSED and is_premise_lost(current[1].why):
        yield pvefleet_step("", resume(), condition="Only if that condition is met again")
        yield pvefleet_step(
            "The cluster has changed since the run began, so no further step runs. Close the run", close
        )
        return
    yield pvefleet_step("", close, condition="To abort the run and keep its changes")
    if current is None:
        yield suggest(resume())
        return
    step, shown = current
    text = shown.awaits
    if text == f"{step.id} yes":
        # Either answer can cost data, depending on the question.
        yield pvefleet_step("", resume(text), condition=f"{strip_markup(step.ask)} If so")
        yield pvefleet_step("", resume(f"{step.id} no"), condition="If not")
        yield pvefleet_step("", resume(), condition="To answer on a terminal")
    elif text == f"{step.id} done":
        yield remark(strip_markup(step.human))
        yield suggest(resume(text))
    elif text and text != offered_confirmation:
        yield pvefleet_step("", resume(text), condition=f"If you have read the plan of step {step.id} and accept it")
        yield pvefleet_step("", resume(), condition="To see the current plan")
    elif shown.phase == Phase.REFUSED and blocking_run:
        yield pvefleet_step("", resume(), condition=f"When run {blocking_run} is closed")
        yield pvefleet_step("That run holds the lease. Finish it first", TaskCall("run.show", blocking_run))
    elif shown.phase in (Phase.REFUSED, Phase.STUCK):
        yield from hint_steps(strip_markup(step.otherwise))
        yield pvefleet_step("", resume(f"{step.id} done"), condition=f"If you have completed step {step.id} manually")
        if diagnosis := _diagnosis_after_repeat(step, shown.phase, entries):
            yield pvefleet_step("", resume(), condition="After you have fixed the cause")
        yield diagnosis or suggest(resume())
    else:
        yield suggest(resume(text))


def _diagnosis_after_repeat(step: FilledStep, phase: str, entries: Sequence[Entry]) -> NextStep | None:
    """Return the last line for a step that a resume has not helped. A step that only waits may just need more time."""
    if phase == Phase.REFUSED or step.human:
        if sum((entry.step, entry.phase) == (step.id, phase) for entry in entries) > 1:
            return pvefleet_step(f"Step {step.id} has stopped again. Check the cluster", TaskCall("cluster.status"))
    elif (step.pvefleet or step.native) and seconds_since_same_failure(step.id, entries) is not None:
        return pvefleet_step(f"Step {step.id} has failed again. Show what has changed", TaskCall("cluster.changes"))
    return None
