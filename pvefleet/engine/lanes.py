"""A lane: the order of a plan's steps, and what may run beside them. No I/O."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from pvefleet.engine.steps import ActionStep, DecisionStep, InvalidStep, Step, actions_in


@dataclass(frozen=True, slots=True)
class Use:
    """A resource that lanes share, such as ``node:pve02`` or ``storage:tank``, and how many may use it at once."""

    name: str
    max_parallel: int = 1


@dataclass(frozen=True, slots=True)
class Lane:
    """A sequence of steps that run in order. The lanes of a run proceed in parallel, for example one per guest.

    Attributes:
        uses: resources that the lane occupies while it runs. It starts when all of them have a free slot.
        queued: the lane's commands wait in queues on the nodes, so the engine can poll less often.
        final: start only after all other lanes have ended, and only if none of them has stopped.
        wave: start only after all lanes with a lower number have ended, even if they have stopped. An undo runs the
            waves in reverse.
    """

    steps: tuple[Step, ...]
    uses: tuple[Use, ...] = ()
    queued: bool = False
    final: bool = False
    wave: int = 0

    def __post_init__(self) -> None:
        ids = [step.id for step in self.steps]
        if len(set(ids)) < len(ids):
            raise InvalidStep(f"the step IDs of a lane must be unique: {', '.join(ids)}")
        for position, step in enumerate(self.steps):
            for name in _later_steps_of(step):
                if name not in ids[position + 1 :]:
                    raise InvalidStep(f"step {step.id} refers to {name}; add that step to the lane after {step.id}")


def _later_steps_of(step: Step) -> tuple[str, ...]:
    """Return the IDs of the steps that must follow *step* in its lane."""
    if isinstance(step, DecisionStep):
        return step.skips
    if isinstance(step, ActionStep) and step.restored_by:
        return (step.restored_by,)
    return ()


def steps_of(lanes: Iterable[Lane]) -> list[Step]:
    """Return the steps of all *lanes*."""
    return [step for lane in lanes for step in lane.steps]


def actions_of(lanes: Iterable[Lane]) -> list[ActionStep]:
    """Return the steps of all *lanes* that have commands."""
    return actions_in(steps_of(lanes))


def steps_and_undo_steps(lanes: Iterable[Lane]) -> list[Step]:
    """Return the steps of all *lanes*, each followed by its undo step if it has one."""
    found = []
    for step in steps_of(lanes):
        found.append(step)
        if isinstance(step, ActionStep) and step.undo:
            found.append(step.undo)
    return found
