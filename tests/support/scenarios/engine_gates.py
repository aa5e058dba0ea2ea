"""Run a procedure without one of its gates. tests/gates covers all gates without repeating the run."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, fields, replace
from pathlib import Path
from typing import Any

from pvefleet.engine import planning, runs
from pvefleet.engine.procedure import Lane, Step
from tests.support.conf_stage import ConfStage
from tests.support.gates import name_of
from tests.support.stage import Process, Stage

RUN = "20261121-032104-0001"
Break = Callable[[Any], object]


@dataclass(frozen=True)
class Place:
    """A step among others.

    Attributes:
        procedure: whose.
        staged: makes the cluster.
        before: how the id of the step before it begins; empty where it is the first.
        step: how its own does.
    """

    procedure: Any
    staged: Callable[[Path], Stage]
    before: str
    step: str


def without(procedure: Any, step: str, gate: str) -> Any:
    """Return the procedure with one gate of one step, or of what takes a step back, left out."""
    kind = type(procedure)

    def careless(one: Step) -> Step:
        if one.undo is not None:
            one = replace(one, undo=careless(one.undo))
        kept = tuple(check for check in one.gate if name_of(check) != gate)
        return replace(one, gate=kept) if one.id.startswith(step) else one

    def lanes(self: Any, premise: Any) -> Iterator[Lane]:
        for lane in kind.lanes(self, premise):
            yield Lane(tuple(careless(one) for one in lane.steps))

    values = {field.name: getattr(procedure, field.name) for field in fields(procedure)}
    return type("Careless", (kind,), {"lanes": lanes})(**values)


def planned(process: Process, procedure: Any) -> planning.Planned:
    return planning.plan(procedure, process.site().observe(procedure.reads), ())


def begun(stage: Stage, place: Place, gate: str, how: Break) -> bool:
    """Let the world break right before the step, and return whether it was begun."""
    process = stage.process("one")
    plan = planned(process, without(place.procedure, place.step, gate))
    broken: list[int] = []

    def spoil(moment: int) -> None:
        journalled = bool(list(stage.root.glob("nodes/*/pvefleet/runs/*/journal")))
        reached = any(event.step.startswith(place.before) and event.phase == "done" for event in process.events)
        if not broken and (reached if place.before else journalled):
            broken.append(moment)
            how(stage)
            if isinstance(stage, ConfStage):
                stage.mirror()

    process.at_moment = spoil
    runs.start(plan, process.site(), RUN)
    assert broken
    return any(event.step.startswith(place.step) and event.phase == "intent" for event in process.events)
