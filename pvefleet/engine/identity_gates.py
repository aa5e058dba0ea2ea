"""Add the check to every step that its targets are the objects that the plan saw, and not others with their names."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial

from pvefleet.engine.lanes import Lane
from pvefleet.engine.object_states import ObjectState, Observation, is_same, observe_objects, state_of
from pvefleet.engine.steps import ActionStep, Step, commands_of
from pvefleet.engine.targets import Access, Target
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import MET, Verdict, failed_permanently, unmet


@dataclass
class ExpectedObjects:
    """The objects that the steps of a run expect, by key. An object that is not listed is not checked.

    Attributes:
        replaced: why an object is known to be another one, whatever its identity says.
    """

    states: dict[str, ObjectState] = field(default_factory=dict)
    replaced: Mapping[str, str] = field(default_factory=dict)

    def adopt(self, steps: Iterable[Step], cluster: Cluster) -> Observation:
        """Expect the objects that the finished *steps* have created, and return them for the journal."""
        created = [
            (step, target)
            for step in steps
            for target in step.targets
            if target.access is Access.CREATES and target.key not in self.replaced
        ]
        seen = observe_objects(cluster, created)
        self.states.update(seen.objects)
        return seen

    def why_replaced(self, cluster: Cluster, step: Step, target: Target, *, must_exist: bool) -> str:
        """Return why *target* is not the planned object. Empty if it is, or if that is unknown.

        A missing object counts only with *must_exist*. Otherwise, the step's own checks decide about it.
        """
        before = self.states.get(target.key)
        now = state_of(cluster, step, target) if before else None
        if target.key in self.replaced or before is None or now is None:
            return self.replaced.get(target.key, "")
        if not now.identity:
            return _why_missing(cluster, step, target) if must_exist and before.identity else ""
        if not before.identity:
            return f"{target.label} has been created since the plan was made"
        if is_same(target, before, now):
            return ""
        if target.job:
            return f"{target.label} now replicates to {now.identity['target']} instead of {before.identity['target']}"
        return (
            f"{target.label} has been replaced by another {'snapshot' if target.snapshot else 'guest'} since the plan"
        )


def _is_out_of_reach(cluster: Cluster, step: Step) -> bool:
    """Check that *step* starts a task on an unreachable node. Such a revert is left out, whatever the poll lists."""
    return any(command.queued and not cluster.responding_node(command.node) for command in commands_of(step))


def _why_missing(cluster: Cluster, step: Step, target: Target) -> str:
    """Return why *target* was not found. Some polls list only the guests of the nodes that respond."""
    unreachable = [command.node for command in commands_of(step) if cluster.responding_node(command.node) is None]
    if unreachable:
        return f"{target.label} was not found, and {unreachable[0]} is unreachable"
    return f"{target.label} no longer exists"


def checked_targets(step: Step) -> tuple[Target, ...]:
    """Return the targets that must be the planned objects before *step* acts."""
    if not isinstance(step, ActionStep):
        return ()
    return tuple(target for target in step.targets if target.access is not Access.CREATES)


def with_identity_gates(lanes: Iterable[Lane], expected: ExpectedObjects, *, reverts: bool) -> tuple[Lane, ...]:
    """Return *lanes* with the checks. A step that *reverts* a run is left out instead, so that the run can close."""
    return tuple(replace(lane, steps=tuple(_guarded(step, expected, reverts) for step in lane.steps)) for lane in lanes)


def _guarded(step: Step, expected: ExpectedObjects, reverts: bool) -> Step:
    if not (isinstance(step, ActionStep) and checked_targets(step)):
        return step
    readable = partial(targets_were_read, step=step, expected=expected)
    planned = partial(targets_are_as_planned, step=step, expected=expected, must_exist=reverts)
    if reverts:
        return replace(step, gate=(*step.gate, readable), data_checks=(planned, *step.data_checks))
    return replace(step, gate=(planned, *step.gate, readable))


def targets_were_read(cluster: Cluster, *, step: Step, expected: ExpectedObjects) -> Verdict:
    """Check that the identity of each target of *step* is known."""
    for target in checked_targets(step):
        if target.key in expected.states and state_of(cluster, step, target) is None:
            return unmet(f"the configuration of {target.label} could not be read")
    return MET


def targets_are_as_planned(cluster: Cluster, *, step: Step, expected: ExpectedObjects, must_exist: bool) -> Verdict:
    """Check that no target of *step* is known to be another object than the plan saw."""
    known = [target for target in checked_targets(step) if target.key in expected.states]
    if must_exist and known and _is_out_of_reach(cluster, step):
        return failed_permanently(_why_missing(cluster, step, known[0]))
    reasons = (expected.why_replaced(cluster, step, target, must_exist=must_exist) for target in checked_targets(step))
    return failed_permanently(why) if (why := next(filter(None, reasons), "")) else MET
