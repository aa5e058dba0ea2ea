"""Combine the advice of a procedure and of its steps with the engine's own, and choose the next command."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Any

from pvefleet.core.advice import Fix, NextStep, pvefleet_step, run_next, suggest
from pvefleet.core.program import PROGRAM
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Lane, Procedure
from pvefleet.engine.state_machine import History
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Reads


def find_leftovers(lanes: Sequence[Lane], past: History, observe: Callable[[Reads], ClusterFacts]) -> dict[str, Fix]:
    """Return the repairs that a retry cannot make, by step ID. Poll only if an unfinished step can need any."""
    steps = (part for lane in lanes for step in lane.steps for part in (step, step.undo) if part)
    unfinished = [step for step in steps if step.leftovers and step.id in past.in_progress]
    if not unfinished:
        return {}
    facts = observe(Reads().union(*(step.reads for step in unfinished)))
    found = {step.id: tuple(step.leftovers(facts)) for step in unfinished if step.leftovers}
    return {step: repairs for step, repairs in found.items() if repairs}


def run_advice(
    procedure: Procedure[Any], outcome: Outcome[Any], *, leftovers: Fix, from_steps: Fix, closing: Fix
) -> tuple[Fix, str]:
    """Return the advice of a run and its next command. *leftovers* come first, and the *closing* commands last."""
    steps = (*from_steps, *procedure.advice(outcome))
    if outcome.is_open:
        allowed = (outcome.resume_command, outcome.abort_command)
        steps = tuple(step for step in steps if not step.is_suggestion or step.command in allowed)
        # A procedure suggests the abort only if neither a resume nor an undo can help.
        steps += () if suggest(outcome.abort_command) in steps else closing
        leftovers = tuple(replace(step, text=f"{step.text} after you abort the run") for step in leftovers)
    if leftovers:
        command = outcome.abort_command if outcome.is_open else leftovers[0].command
    else:
        command = next((step.command for step in steps if step.is_suggestion), _default_command(procedure, outcome))
    steps = (*leftovers, *steps, *run_next(command))
    explained = [step for step in steps if not step.is_suggestion]
    commands = {step.command for step in explained}
    suggested = (step for step in steps if step.is_suggestion and step.command not in commands)
    return tuple(dict.fromkeys((*explained, *suggested))), command


def _default_command(procedure: Procedure[Any], outcome: Outcome[Any]) -> str:
    if outcome.done:
        return procedure.traits.next_command
    if outcome.failed or outcome.stuck or (outcome.undone and outcome.incomplete):
        return procedure.traits.status_command
    return outcome.resume_command if outcome.is_open else ""


def ways_to_close(outcome: Outcome[Any], *, has_temporary_settings: bool, can_undo: bool) -> Iterator[NextStep]:
    """Yield the commands that abort, undo and resume an open run."""
    effect = "revert its temporary settings" if has_temporary_settings else "keep its changes"
    yield pvefleet_step(f"abort the run and {effect}", outcome.abort_command)
    if can_undo:
        yield pvefleet_step("undo the run", f"{PROGRAM} run.undo {outcome.run}")
    yield pvefleet_step("resume the run", outcome.resume_command)
