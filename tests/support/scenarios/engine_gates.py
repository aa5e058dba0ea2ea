"""Run a procedure without one of its gates, to show that this gate is what stops a step."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, fields, replace
from pathlib import Path
from typing import Any

from pvefleet.engine import planning, runs
from pvefleet.engine.lanes import Lane
from pvefleet.engine.steps import ActionStep, Step
from tests.support.gates import check_name
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.plans import facts_for

RUN = "20261121-032104-0001"
GateFault = Callable[[Any], object]


@dataclass(frozen=True)
class StepPosition:
    """The position of a step in a procedure.

    Attributes:
        procedure: the procedure that has the step.
        staged: creates the in-memory cluster.
        before: the ID prefix of the preceding step, or an empty string for the first step.
        step: the ID prefix of the step.
    """

    procedure: Any
    staged: Callable[[Path], Stage]
    before: str
    step: str


def without_gate(procedure: Any, step: str, gate: str) -> Any:
    """Return a copy of *procedure* without the check *gate* in the steps and undo steps whose ID starts with *step*."""
    kind = type(procedure)

    def remove_gate(original: Step) -> Step:
        if isinstance(original, ActionStep) and original.undo:
            original = replace(original, revert=replace(original.revert, step=remove_gate(original.undo)))
        remaining = tuple(check for check in original.gate if check_name(check) != gate)
        return replace(original, gate=remaining) if original.id.startswith(step) else original

    def lanes(self: Any, premise: Any) -> Iterator[Lane]:
        for lane in kind.lanes(self, premise):
            yield Lane(tuple(remove_gate(lane_step) for lane_step in lane.steps))

    values = {field.name: getattr(procedure, field.name) for field in fields(procedure)}
    return type("Careless", (kind,), {"lanes": lanes})(**values)


def plan_procedure(process: Process, procedure: Any) -> planning.Planned:
    return planning.plan(procedure, facts_for(procedure, process.run_context()), ())


def step_starts_without_gate(stage: Stage, position: StepPosition, gate: str, fault: GateFault) -> bool:
    """Run the procedure without *gate*, inject a fault just before the step, and return whether the step started."""
    process = stage.process("one")
    plan = plan_procedure(process, without_gate(position.procedure, position.step, gate))
    injected_at: list[int] = []

    def inject_fault(kill_point: int) -> None:
        journalled = bool(list(stage.root.glob("nodes/*/pvefleet/runs/*/journal")))
        reached = any(event.step.startswith(position.before) and event.phase == "done" for event in process.events)
        if not injected_at and (reached if position.before else journalled):
            injected_at.append(kill_point)
            fault(stage)

    process.on_kill_point = inject_fault
    runs.start(plan, process.run_context(), RUN)
    assert injected_at
    return any(event.step.startswith(position.step) and event.phase == "intent" for event in process.events)
