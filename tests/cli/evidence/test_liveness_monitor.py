"""Tests continuous probing: signs of life between two queries count, and failed probes give no evidence."""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from unittest.mock import Mock

import pytest

from pvefleet.cli.evidence import liveness_monitor, watch
from pvefleet.cli.evidence.liveness_monitor import LivenessMonitor
from pvefleet.cli.fleet import Fleet
from pvefleet.core.bmc import Power, PowerReading
from pvefleet.core.errors import Unreachable, UnreachableReason
from pvefleet.core.evidence import WORKSTATION, ProbeSign
from pvefleet.core.inventory import BmcEntry, Endpoint, NodeEntry, Policy
from pvefleet.core.node import CommandResult
from pvefleet.model.evidence.probe_types import Observations
from pvefleet.transport.environment import Environment
from tests.support.in_memory.world import World
from tests.support.vantage_point import ScriptedVantagePoint
from tests.support.waiting import wait_until

pytestmark = pytest.mark.clocked

PING = "ping-0-0"
REPLIES = ("0", "", "")


@dataclass
class Peer(ScriptedVantagePoint):
    """A vantage point that counts its probe rounds.

    Attributes:
        rounds: the number of rounds that have started.
        fails: whether each round fails.
    """

    rounds: int = 0
    fails: bool = False
    _began: threading.Condition = field(default_factory=threading.Condition)

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Count the probe round, and then fail or return the scripted answers."""
        with self._began:
            self.rounds += 1
            self._began.notify_all()
        if self.fails:
            raise Unreachable(self.name, "no more sessions", reason=UnreachableReason.NO_SESSION)
        return super().run(argv, timeout=timeout, stdin=stdin)

    def wait_for_rounds(self, count: int) -> None:
        """Wait until *count* rounds have started."""
        with self._began:
            assert self._began.wait_for(lambda: self.rounds >= count, timeout=10)

    def wait_for_full_round(self) -> None:
        """Wait until a complete round has used the current answers."""
        self.wait_for_rounds(self.rounds + 2)


class MonitoredCluster:
    """pve02 is dead, and two peers probe it. The workstation cannot probe it, because it is behind a gateway."""

    def __init__(self) -> None:
        self.world = World(3)
        self.world.kill("pve02")
        self.peers = {name: Peer(name=name) for name in ("pve01", "pve03")}
        self.entry, *_ = entries = [
            NodeEntry(name, name, "lab", Endpoint("192.0.2.9", 22), gateway="bastion", links=self._links(name))
            for name in ("pve02", "pve01", "pve03")
        ]
        nodes = (Peer(name="pve02", fails=True), *self.peers.values())
        self._monitors: list[LivenessMonitor] = []
        self.fleet = Fleet(Environment({}, False), "lab", (), tuple(entries), nodes, Policy())

    def _links(self, name: str) -> tuple[tuple[int, str], ...]:
        return tuple((link, f"10.{77 + link}.0.{self.world[name].nodeid}") for link in range(2))

    def monitor(self, *dead: str, every: float = 0.02) -> LivenessMonitor:
        """Return a new monitor that presumes the nodes *dead* to be down."""
        self._monitors.append(LivenessMonitor(self.fleet, dead, every=every))
        return self._monitors[-1]

    def stop_monitors(self) -> None:
        """Stop all monitors."""
        for monitor in self._monitors:
            monitor.stop()

    def observations(self, monitor: LivenessMonitor) -> Observations:
        """Return the current observations of pve02."""
        return monitor.observations([self.entry], self.world.facts())["pve02"]


@pytest.fixture
def cluster() -> Iterator[MonitoredCluster]:
    cluster = MonitoredCluster()
    yield cluster
    cluster.stop_monitors()


def witnesses(observations: Observations) -> set[str]:
    """Return the vantage points that have seen a sign of life."""
    last = {
        name
        for name, probe_round in observations.probed.items()
        for probe in probe_round.results
        if probe.sign is ProbeSign.ALIVE
    }
    return last | {probe.vantage for probe in observations.signs}


def test_the_monitor_sees_no_sign_of_life_of_a_dead_node_from_any_vantage_point(cluster: MonitoredCluster) -> None:
    observations = cluster.observations(cluster.monitor("pve02"))

    assert observations.probed.keys() == {WORKSTATION, "pve01", "pve03"}
    assert witnesses(observations) == set()


def test_the_monitor_remembers_a_sign_of_life_that_occurred_between_two_queries(cluster: MonitoredCluster) -> None:
    monitor = cluster.monitor("pve02")
    assert witnesses(cluster.observations(monitor)) == set()

    cluster.peers["pve03"].answers[PING] = REPLIES
    cluster.peers["pve03"].wait_for_full_round()
    del cluster.peers["pve03"].answers[PING]
    cluster.peers["pve03"].wait_for_full_round()

    assert wait_until(lambda: witnesses(cluster.observations(monitor)) == {"pve03"})
    assert witnesses(cluster.observations(cluster.monitor("pve02"))) == set(), "a resumed run starts with a new monitor"


def test_the_monitor_keeps_the_first_lrm_status_so_that_a_later_update_is_detected(cluster: MonitoredCluster) -> None:
    def report(timestamp: int) -> tuple[str, str, str]:
        return "0", json.dumps({"state": "active", "mode": "active", "timestamp": timestamp, "results": {}}), ""

    monitor, peer = cluster.monitor("pve02"), cluster.peers["pve01"]
    peer.answers["agent-0"] = report(17)
    cluster.observations(monitor)
    peer.answers["agent-0"] = report(22)
    peer.wait_for_full_round()

    lrm_status = cluster.observations(monitor).probed["pve01"].lrm_status
    assert lrm_status is not None
    assert lrm_status.or_none is not None
    assert lrm_status.value.timestamp == 17, "the current LRM status is compared with the first"


def test_signs_of_life_of_a_node_that_shuts_down_persist_only_after_it_was_unresponsive(
    cluster: MonitoredCluster,
) -> None:
    monitor, peer = cluster.monitor(), cluster.peers["pve01"]
    peer.answers[PING] = REPLIES
    assert witnesses(cluster.observations(monitor)) == {"pve01"}

    del peer.answers[PING]
    assert wait_until(lambda: witnesses(cluster.observations(monitor)) == set())

    peer.answers[PING] = REPLIES
    peer.wait_for_full_round()
    del peer.answers[PING]
    peer.wait_for_full_round()
    assert wait_until(lambda: witnesses(cluster.observations(monitor)) == {"pve01"})


def test_the_monitor_omits_a_peer_whose_last_probe_round_failed(cluster: MonitoredCluster) -> None:
    monitor = cluster.monitor("pve02")
    cluster.observations(monitor)

    cluster.peers["pve03"].fails = True

    assert wait_until(lambda: cluster.observations(monitor).probed.keys() == {WORKSTATION, "pve01"})


def test_keep_running_makes_the_monitor_probe_without_being_queried(
    cluster: MonitoredCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monitor, peer = cluster.monitor("pve02"), cluster.peers["pve03"]
    cluster.observations(monitor)
    monkeypatch.setattr(watch, "UNASKED", 0.0)

    monitor.keep_running()

    peer.wait_for_rounds(peer.rounds + 20)


def test_the_monitor_reuses_the_probe_round_that_started_during_fact_collection(cluster: MonitoredCluster) -> None:
    monitor = cluster.monitor("pve02", every=10.0)
    monitor.begin([cluster.entry])
    for peer in cluster.peers.values():
        peer.wait_for_rounds(1)

    cluster.observations(monitor)

    assert [peer.rounds for peer in cluster.peers.values()] == [1, 1]


@pytest.mark.parametrize(("timeout_seconds", "is_read"), [(None, False), (30, True)])
def test_the_monitor_waits_for_a_slow_bmc_if_its_timeout_is_raised(
    cluster: MonitoredCluster, monkeypatch: pytest.MonkeyPatch, timeout_seconds: float | None, is_read: bool
) -> None:
    def status() -> PowerReading:
        time.sleep(0.3)
        return PowerReading(0.0, Power.OFF, "off")

    monkeypatch.setattr(liveness_monitor, "QUERY_TIMEOUT", 0.2)
    monkeypatch.setattr(liveness_monitor, "MAX_PROBE_AGE", 0.02)
    monkeypatch.setattr(liveness_monitor, "bmc_of", lambda *_: Mock(node="pve02", status=status))
    bmc = BmcEntry("redfish", Endpoint("127.0.0.1", 1), "u", timeout_seconds=timeout_seconds)
    cluster.entry = replace(cluster.entry, bmc=bmc)

    assert bool(cluster.observations(cluster.monitor("pve02")).power) is is_read
