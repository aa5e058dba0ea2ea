"""Check that the engine's identity gate sees each target of a step, in the state in which the step acts."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from pvefleet.engine.identity_gates import ExpectedObjects, checked_targets, with_identity_gates
from pvefleet.engine.lanes import Lane
from pvefleet.engine.object_states import ObjectState, sections_for, state_of
from pvefleet.engine.steps import ActionStep
from pvefleet.model.verdict import first_unmet
from tests.gates.capture import Gate

ANOTHER = ObjectState({"type": "another", "target": "another"})


def identity_problems(gate: Gate) -> Iterator[str]:
    """Yield each existing target on which the step would act although the plan saw another object of that name."""
    if not isinstance(gate.step, ActionStep):
        return
    step = replace(gate.step, gate=(), revert=None)
    for target in checked_targets(step):
        present = state_of(gate.state.read(sections_for((target,))), step, target)
        (lane,) = with_identity_gates([Lane((step,))], ExpectedObjects({target.key: ANOTHER}), reverts=False)
        (guarded,) = lane.steps
        if present and present.identity and not first_unmet(guarded.gate, gate.state.poll(guarded)).final:
            yield f"{gate.name} does not notice that {target.label} was replaced"
