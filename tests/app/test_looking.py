"""Looking at the cluster for a change: what is decided by a node's silence rests on the cluster as it is at its end."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, cast

import pytest

from pvefleet.app import polling
from pvefleet.core.inventory import Endpoint, NodeEntry, Policy
from pvefleet.evidence.liveness_monitor import LivenessMonitor
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.memberships import EVIDENCE
from pvefleet.fleet.environment import Environment
from pvefleet.fleet.fleet import Fleet
from tests.support.failover_stage import proof
from tests.support.world import World


@dataclass
class Silence:
    """pve02 is dead, and looked for during so many seconds after the first read. Each read takes a second.

    Attributes:
        seconds: how long that is.
        doubted: did the first read show a sign of life?
        now: the time.
        reads: what was read.
    """

    seconds: float
    doubted: bool = False
    now: float = 0.0
    reads: list[ClusterFacts] = field(default_factory=list)

    def seconds_until_ready(self, *_: Any) -> float:
        """As the monitor says it."""
        return self.seconds

    def read(self) -> ClusterFacts:
        """Read the cluster."""
        world = World(3)
        world.kill("pve02")
        self.now += 1.0
        self.reads.append(world.facts())
        return self.reads[-1]

    def pause(self, seconds: float) -> None:
        """Let time go by."""
        self.now += seconds

    def observed(self, monkeypatch: pytest.MonkeyPatch) -> ClusterFacts:
        """What a change is handed."""
        monkeypatch.setattr(Environment, "monotonic", lambda _: self.now)
        monkeypatch.setattr(Environment, "pause", lambda _, seconds: self.pause(seconds))
        monkeypatch.setattr(Fleet, "facts", lambda *_: self.read())
        monkeypatch.setattr(
            polling,
            "_proofs",
            lambda _, facts, *__: (proof("pve02", suffices=not (self.doubted and facts is self.reads[0])),),
        )
        entries = tuple(NodeEntry(name, name, "lab", Endpoint("192.0.2.9", 22)) for name in ("pve01", "pve02", "pve03"))
        fleet = Fleet(Environment({}, False), "lab", (), entries, (), Policy())
        return polling.observe(fleet, frozenset({EVIDENCE}), cast(LivenessMonitor, self), {})


@pytest.mark.parametrize(("seconds", "reads", "ended"), [(0.0, 1, 1.0), (0.2, 1, 1.0), (0.6, 2, 2.0), (2.5, 2, 3.5)])
def test_it_is_read_again_so_that_it_is_as_new_as_the_evidence(
    monkeypatch: pytest.MonkeyPatch, seconds: float, reads: int, ended: float
) -> None:
    silence = Silence(seconds)
    facts = silence.observed(monkeypatch)

    assert (len(silence.reads), silence.now) == (reads, ended)
    assert facts.nodes is silence.reads[-1].nodes
    assert facts.proofs[0].suffices


def test_a_sign_of_life_at_the_first_read_counts_though_there_is_none_at_the_second(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    facts = Silence(2.5, doubted=True).observed(monkeypatch)

    assert facts.proofs[0].alive
