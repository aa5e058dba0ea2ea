"""Tests for polling the cluster before a change that depends on an unresponsive node.

The change must get facts that were collected at the end of the period in which the node was probed.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, cast

import pytest

from pvefleet.cli import polling
from pvefleet.cli.evidence.liveness_monitor import LivenessMonitor
from pvefleet.cli.fleet import Fleet
from pvefleet.core.inventory import Endpoint, NodeEntry, Policy
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.quorum.memberships import EVIDENCE
from pvefleet.transport.environment import Environment
from tests.support.failover_stage import make_proof
from tests.support.in_memory.world import World


@dataclass
class FakeLivenessMonitor:
    """A liveness monitor for the dead node pve02, with a simulated clock. Each poll takes one second.

    Attributes:
        seconds: how long pve02 is still probed after the first poll.
        doubted: whether the first poll shows a sign of life.
        now: the simulated time.
        reads: the facts that each poll returned.
    """

    seconds: float
    doubted: bool = False
    now: float = 0.0
    reads: list[ClusterFacts] = field(default_factory=list)

    def seconds_until_ready(self, *_: Any) -> float:
        return self.seconds

    def read(self) -> ClusterFacts:
        """Poll the cluster model."""
        world = World(3)
        world.kill("pve02")
        self.now += 1.0
        self.reads.append(world.facts())
        return self.reads[-1]

    def pause(self, seconds: float) -> None:
        """Advance the simulated clock."""
        self.now += seconds

    def observed(self, monkeypatch: pytest.MonkeyPatch) -> ClusterFacts:
        """Return the facts that a change would receive."""
        monkeypatch.setattr(Environment, "monotonic", lambda _: self.now)
        monkeypatch.setattr(Environment, "pause", lambda _, seconds: self.pause(seconds))
        monkeypatch.setattr(Fleet, "facts", lambda *_: self.read())
        monkeypatch.setattr(
            polling,
            "_proofs",
            lambda _, facts, *__: (make_proof("pve02", suffices=not (self.doubted and facts is self.reads[0])),),
        )
        entries = tuple(NodeEntry(name, name, "lab", Endpoint("192.0.2.9", 22)) for name in ("pve01", "pve02", "pve03"))
        fleet = Fleet(Environment({}, False), "lab", (), entries, (), Policy())
        return polling.observe(fleet, frozenset({EVIDENCE}), cast(LivenessMonitor, self), {})


@pytest.mark.parametrize(("seconds", "reads", "ended"), [(0.0, 1, 1.0), (0.2, 1, 1.0), (0.6, 2, 2.0), (2.5, 2, 3.5)])
def test_facts_are_collected_again_so_that_they_are_as_recent_as_the_probe_evidence(
    monkeypatch: pytest.MonkeyPatch, seconds: float, reads: int, ended: float
) -> None:
    monitor = FakeLivenessMonitor(seconds)
    facts = monitor.observed(monkeypatch)

    assert (len(monitor.reads), monitor.now) == (reads, ended)
    assert facts.nodes is monitor.reads[-1].nodes
    assert facts.proofs[0].suffices


def test_node_counts_as_alive_if_only_the_first_of_two_polls_shows_a_sign_of_life(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    facts = FakeLivenessMonitor(2.5, doubted=True).observed(monkeypatch)

    assert facts.proofs[0].alive
