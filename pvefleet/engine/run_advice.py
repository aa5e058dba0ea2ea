"""Combine the advice of a procedure and of its steps with the engine's own, and offer candidates for the last line."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from pvefleet.core.advice import Ending, Fix, NextStep, NextStepKind, pvefleet_step, remark, run_next, suggest
from pvefleet.core.formatting import listed
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import quorum_gains, unreplicated_data
from pvefleet.engine.demands import poll_for
from pvefleet.engine.journal import Entry, last_epoch
from pvefleet.engine.lanes import Lane, actions_of, steps_and_undo_steps
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import RunState, TakenRisk
from pvefleet.engine.state_machine import History, Phase
from pvefleet.engine.steps import ActionStep, Step, actions_in
from pvefleet.engine.unreplicated_data import DataGuard
from pvefleet.facts.observation import Unread
from pvefleet.facts.section import Reads
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import first_unmet

MAX_DIAGNOSED = 5
_STATUS = TaskCall("cluster.status")


def diagnose(lanes: Sequence[Lane], outcome: Outcome[Any]) -> Fix:
    """Return the known causes of the first failed steps, with their fixes."""
    stuck = frozenset(outcome.stuck)
    steps = [step for step in steps_and_undo_steps(lanes) if step.id in stuck]
    causes = find_causes(steps, outcome.observe) if outcome.observe else {}
    return tuple(step for fix in causes.values() for step in fix)


def find_causes(failed: Sequence[Step], observe: Callable[[Reads], Cluster]) -> dict[str, Fix]:
    """Return the cause and the fix of each of the first *failed* steps that has a known cause, by step ID."""
    diagnoses = [(step.id, step.diagnosis) for step in failed if step.diagnosis][:MAX_DIAGNOSED]
    if not diagnoses:
        return {}
    cluster = poll_for(observe, [diagnosis.find for _, diagnosis in diagnoses])
    return {step: cause for step, diagnosis in diagnoses if (cause := diagnosis.find(cluster))}


def find_leftovers(lanes: Sequence[Lane], past: History, observe: Callable[[Reads], Cluster]) -> dict[str, Fix]:
    """Return the repairs that a retry cannot make, by step ID. Poll only if an unfinished step can need any."""
    steps = actions_in(steps_and_undo_steps(lanes))
    unfinished = [step for step in steps if step.leftovers and step.id in past.in_progress]
    if not unfinished:
        return {}
    cluster = poll_for(observe, [partial(_leftovers_of, step) for step in unfinished])
    found = {step.id: _leftovers_of(step, cluster) for step in unfinished}
    return {step: repairs for step, repairs in found.items() if repairs}


def _leftovers_of(step: ActionStep, cluster: Cluster) -> Fix:
    try:
        return tuple(step.leftovers(cluster)) if step.leftovers else ()
    except Unread as error:
        return (remark(f"it is unknown what the step '{step.title}' has left behind: {cluster.explain(error)}"),)


def abort_if_hopeless(lanes: Sequence[Lane], outcome: Outcome[Any], entries: Sequence[Entry]) -> Fix:
    """Suggest the abort if a resume has failed at a step that no further resume would repeat or pass.

    The effect of such a step exists, as after a failover of its guest, but its own task has failed permanently.
    """
    acted_now = {entry.step for entry in entries if entry.epoch == last_epoch(entries) and entry.phase == Phase.INTENT}
    steps = [step for step in actions_of(lanes) if step.id in outcome.stuck and step.id not in acted_now]
    if not (steps and outcome.is_open and outcome.observe and last_epoch(entries) > 1):
        return ()
    cluster = poll_for(outcome.observe, [check for step in steps for check in step.goal])
    for step in steps:
        settled = first_unmet(step.settled, cluster)
        if step.is_done(cluster) and settled.final and not settled.blocker:
            return remark("another resume would fail at the same step, so abort the run"), suggest(
                outcome.abort_command
            )
    return ()


def data_protection(lanes: Sequence[Lane], outcome: Outcome[Any], accepted: Sequence[TakenRisk]) -> Fix:
    """Return what must happen before a step can act that was refused because of what Proxmox VE does after it."""
    refused = [step for step in actions_of(lanes) if outcome.phases.get(step.id) == Phase.REFUSED]
    if outcome.observe is None:
        return ()
    findings = []
    if any(step.consequences for step in refused):
        findings += DataGuard(accepted).findings(outcome.observe(unreplicated_data.READS), refused)
    for gain in (step.gives_quorum for step in refused if step.gives_quorum):
        findings += quorum_gains.blockers(gain, quorum_gains.observe_for(gain, outcome.observe), accepted)
    commands = (step for finding in findings for step in finding.advice if step.command)
    return tuple(dict.fromkeys(commands))


def run_advice(
    procedure: Procedure[Any],
    outcome: Outcome[Any],
    *,
    causes: Fix,
    leftovers: Fix,
    from_steps: Fix,
    closing: Fix,
    is_repeated: bool,
) -> tuple[Fix, dict[Ending, Fix]]:
    """Return the advice of a run and its endings. *causes* and *leftovers* come first, *closing* last.

    *is_repeated* means that a step has failed more than once.
    """
    steps = (*from_steps, *procedure.advice(outcome))
    is_unfinished = outcome.failed and bool(outcome.stuck) and not outcome.applied
    can_repeat = bool(causes) or (is_unfinished and not any(step.is_suggestion for step in steps))
    if can_repeat and not outcome.is_open:
        steps += () if causes else (pvefleet_step("Check the current state", procedure.traits.status_command),)
        condition = "After that repair" if causes else "If the error above was temporary or has been corrected"
        steps += (pvefleet_step("repeat the change", outcome.resume_command, condition=condition),)
    if outcome.is_open:
        allowed = (outcome.resume_command, outcome.abort_command)
        steps = tuple(step for step in steps if not step.is_suggestion or step.command in allowed)
        # A procedure suggests the abort only if neither a resume nor an undo can help.
        steps += () if suggest(outcome.abort_command) in steps else closing
        leftovers = tuple(replace(step, text=f"{step.text} after you abort the run") for step in leftovers)
    endings: dict[Ending, Fix] = {}
    if leftovers:
        endings[Ending.LEFTOVERS] = run_next(outcome.abort_command if outcome.is_open else leftovers[0].command)
    if suggestion := next((step for step in steps if step.is_suggestion), None):
        endings[Ending.SUGGESTION] = (suggestion,)
    if (outcome.is_open or is_repeated) and (repair := _native_repair(causes)):
        endings[Ending.NATIVE_REPAIR] = run_next(repair)
    if can_repeat:
        endings[Ending.RETRY] = run_next(outcome.resume_command)
    if outcome.done:
        endings[Ending.DEFAULT] = run_next(procedure.traits.next_command)
    elif outcome.failed or outcome.stuck or (outcome.undone and outcome.incomplete):
        endings[Ending.STATUS] = run_next(procedure.traits.status_command)
    elif outcome.state is RunState.CLEANED:
        endings[Ending.DEFAULT] = run_next(_STATUS)
    elif outcome.is_open:
        endings[Ending.DEFAULT] = run_next(outcome.resume_command)
    return (*causes, *leftovers, *steps), endings


def loss_ending(down: Sequence[str]) -> Fix:
    """Return the ending of a run that has lost the nodes *down*.

    Only the status knows what the guests of those nodes need, and whether the run must be aborted first.
    """
    return (pvefleet_step(f"Show how to recover from the loss of {listed(down)}", _STATUS),)


def _native_repair(causes: Fix) -> str:
    """Return the repair of the first cause if it is a native command, which the lease of an open run does not block."""
    first = next((step for step in causes if step.kind is not NextStepKind.REMARK), None)
    return first.located_command if first and first.node and not first.condition else ""


def ways_to_close(outcome: Outcome[Any], *, has_temporary_settings: bool, can_undo: bool) -> Iterator[NextStep]:
    """Yield the commands that abort, undo and resume an open run."""
    effect = "revert its temporary settings" if has_temporary_settings else "keep its changes"
    yield pvefleet_step(f"abort the run and {effect}", outcome.abort_command)
    if can_undo:
        yield pvefleet_step("undo the run", TaskCall("run.undo", outcome.run))
    yield pvefleet_step("resume the run", outcome.resume_command)
