"""A round of probes that fails on the peers is repeated before a change is refused for lack of evidence."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.cli.evidence import liveness_monitor
from pvefleet.cli.polling import observe
from pvefleet.core.errors import TimedOut
from pvefleet.core.evidence import OperatorStatement
from pvefleet.core.node import CommandResult
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.quorum.memberships import EVIDENCE
from pvefleet.features.membership.removal import are_down_or_unconfigured
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.staged_fleet import fleet_for_stage
from tests.support.vantage_point import ScriptedVantagePoint


class ImmediateQuery:
    """A BackgroundQuery without threads: each request runs the query."""

    def __init__(self, query: Callable[[], object], **_options: object) -> None:
        self.latest = lambda **_: (query(),)
        self.wake = self.stop = lambda **_: None
        self.seconds_until_result = lambda _: 0.0


@dataclass(kw_only=True)
class Peer(ScriptedVantagePoint):
    """A vantage point whose probe script times out for the first *stalled_seconds*."""

    stage: Stage
    stalled_seconds: float = 0.0

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        if self.stage.now < NOW + self.stalled_seconds:
            raise TimedOut(self.name, "timed out", seconds=timeout)
        return super().run(argv, timeout=timeout, stdin=stdin)


class Cluster:
    """pve04 is off, and only its three peers can probe it."""

    def __init__(self, directory: Path, *stalled_seconds: float) -> None:
        self.stage = Stage(directory, World(4))
        self.stage.world.kill("pve04")
        fleet = fleet_for_stage(self.stage, directory)
        self.fleet = replace(fleet, entries=tuple(replace(entry, gateway="bastion") for entry in fleet.entries))
        self.peers = tuple(
            Peer(name=f"pve0{number}", stage=self.stage, stalled_seconds=seconds)
            for number, seconds in enumerate(stalled_seconds, 1)
        )
        self.monitor = liveness_monitor.LivenessMonitor(replace(self.fleet, nodes=self.peers))

    def poll(self) -> ClusterFacts:
        statements = {"pve04": OperatorStatement("pve04 is off", "unplugged")}
        return observe(self.fleet, frozenset({HA, EVIDENCE}), self.monitor, statements)

    def allows_removal(self) -> bool:
        return are_down_or_unconfigured(self.poll(), names=("pve04",)).met


@pytest.fixture(autouse=True)
def without_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(liveness_monitor, "BackgroundQuery", ImmediateQuery)


def test_peers_that_stall_briefly_do_not_block_a_removal(tmp_path: Path) -> None:
    assert Cluster(tmp_path, 5, 5, 5).allows_removal()


def test_peers_that_never_answer_give_no_evidence(tmp_path: Path) -> None:
    assert not Cluster(tmp_path, 0, 3600, 3600).allows_removal()


def test_sufficient_evidence_does_not_wait_for_a_stalled_peer(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, 0, 0, 3600)
    assert (cluster.allows_removal(), cluster.stage.now) == (True, NOW)


def test_a_sign_of_life_is_not_discarded_by_a_retry(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, 0, 1, 1)
    cluster.peers[0].answers["ping-0-0"] = ("0", "", "")
    cluster.stage.call_later(1, cluster.peers[0].answers.clear)
    assert cluster.poll().proofs[0].alive


def test_failed_rounds_do_not_make_a_node_that_is_shutting_down_presumed_dead(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, 60, 60, 60)
    cluster.peers[0].answers["ping-0-0"] = ("0", "", "")
    assert not cluster.allows_removal()
    cluster.stage.advance_time(60)
    assert cluster.poll().proofs[0].alive

    cluster.peers[0].answers.clear()

    assert cluster.allows_removal()


def test_a_sign_of_life_at_the_end_of_the_first_round_is_not_discarded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = Cluster(tmp_path, 5, 5, 5)
    monkeypatch.setattr(cluster.monitor, "seconds_until_ready", lambda *_: 3.0)
    cluster.stage.call_later(1, lambda: setattr(cluster.stage.world["pve04"], "unreachable", None))
    cluster.stage.call_later(4, lambda: cluster.stage.world.kill("pve04"))
    assert cluster.poll().proofs[0].alive
