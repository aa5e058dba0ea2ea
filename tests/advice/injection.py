"""How an in-memory fault is defined, injected and repaired."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from tests.advice.clusters import Cluster, Layout
from tests.advice.follower import Scenario, follow_advice

_NOTICED_AFTER = 300.0
"""Seconds until the operator reads the status. By then, HA and the watchdogs have done what they can."""
_ALWAYS_TRUE = ("lasts longer than", "persists", "unless another tool", "unless .* on purpose")
"""Conditions that hold for every fault, because no fault is transient and no other operator is at work."""


@dataclass(frozen=True)
class Operator:
    """What the operator knows about one fault and can do about it. The fields are those of a Scenario."""

    manual_actions: Mapping[str, Callable[[], object]] = field(default_factory=dict)
    conditions: Sequence[str] = ()
    accepted_risks: Sequence[str] = ()
    placeholders: Mapping[str, str] = field(default_factory=dict)


Injection = Callable[[Cluster], Operator | None]


@dataclass(frozen=True)
class Fault:
    """One fault.

    Attributes:
        parts: the guests and services that the fault breaks. Faults with a part in common are not combined.
        pairs: whether the fault is combined with others at all.
        slow: whether the repair takes too long for the quick suite.
    """

    name: str
    layout: Layout
    parts: frozenset[str]
    inject: Injection
    pairs: bool
    slow: bool


def fault(
    parts: str, layout: Layout = Layout.THREE_NODES, *, pairs: bool = True, slow: bool = False
) -> Callable[[Injection], Fault]:
    """Return a decorator that makes a function a fault. *parts* are separated by spaces."""
    return lambda inject: Fault(inject.__name__, layout, frozenset(parts.split()), inject, pairs, slow)


def inject(cluster: Cluster, faults: Sequence[Fault]) -> Scenario:
    """Inject *faults* in order, let their consequences unfold, and return the scenario."""
    # What Proxmox VE destroys before the operator arrives is part of the fault.
    cluster.stage.may_lose_data = set(cluster.vmids)
    operators = [fault.inject(cluster) or Operator() for fault in faults]
    cluster.wait(_NOTICED_AFTER)
    cluster.stage.may_lose_data = cluster.may_lose_writes
    cluster.note_surviving_writes()
    return Scenario(
        cluster.guest_problems,
        # Two faults may wait for the same words, so each pattern gets a comment that makes it unique.
        {
            f"(?#{number}){pattern}": action
            for number, operator in enumerate(operators)
            for pattern, action in operator.manual_actions.items()
        },
        [*_ALWAYS_TRUE, *(condition for operator in operators for condition in operator.conditions)],
        [code for operator in operators for code in operator.accepted_risks],
        {name: value for operator in operators for name, value in operator.placeholders.items()},
        settle_seconds=30.0,
        timeout=200.0,
    )


def repair(directory: Path, *faults: Fault) -> None:
    """Inject *faults* into a new cluster, and follow the advice until the cluster is healthy."""
    cluster = Cluster(directory, faults[0].layout)
    scenario = inject(cluster, faults)
    assert cluster.pvefleet(["cluster.status"]).problems, "the fault has repaired itself"
    follow_advice(cluster, scenario)
