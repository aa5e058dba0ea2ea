"""Probe unresponsive nodes continuously for as long as a change relies on their being down.

A round of probes takes seconds, because a live node may need that long to respond, so its result is already that old
when it arrives. A new round therefore starts every second, and a request is answered from the rounds that have just
ended. That evidence is equally fresh, and only the first round has to be waited for.

Once a node is presumed dead, any sign of life is reported from then on, even if the node falls silent again.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Any

from pvefleet.cli.evidence import power_off
from pvefleet.cli.evidence.bmc import bmc_of
from pvefleet.cli.evidence.watch import QUERY_TIMEOUT, BackgroundQuery
from pvefleet.core.bmc import Bmc, Power, PowerReading
from pvefleet.core.errors import InventoryError, LocalFailure, NodeError, UsageError
from pvefleet.core.evidence import WORKSTATION, ProbeResult, ProbeSign
from pvefleet.core.inventory import NodeEntry
from pvefleet.core.node import Node
from pvefleet.facts.observation import Seen
from pvefleet.model.cluster import Cluster
from pvefleet.model.evidence.build_evidence import probe_targets
from pvefleet.model.evidence.probe_types import Observations, ProbeRound, Suspect

if TYPE_CHECKING:
    from parsers.lrm_status import LrmStatus
    from pvefleet.cli.fleet import Fleet
    from pvefleet.engine.procedure import Procedure

MAX_PROBE_AGE = 1.0
"""Seconds for which a finished round counts as current, which is until the next round ends."""
MAX_BMC_AGE = 3.0
"""Seconds for which a BMC reading counts as current. BMCs are queried less often; no server boots that fast."""
_MAX_PARALLEL_ROUNDS = 4
"""The maximum number of concurrent rounds per vantage point. Each takes 3 s, and other SSH sessions must stay free."""

RoundResults = Mapping[str, ProbeRound]
"""The results of one round from one vantage point, by the suspect's name. Empty if the round failed."""


@dataclass
class _SignsOfLife:
    """The signs of life recorded for a node that is presumed dead."""

    signs: dict[ProbeResult, None] = field(default_factory=dict)
    reports: dict[str, Seen[LrmStatus]] = field(default_factory=dict)
    """The first LRM status that each vantage point has read. A different status later is a sign of life too."""
    on: list[PowerReading] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Monitored:
    """A procedure that presumes nodes dead, with the monitor that was already probing them when it was created."""

    procedure: Procedure[Any]
    monitor: LivenessMonitor


def _bmc_periods(entry: NodeEntry) -> int:
    """Return how many times :data:`QUERY_TIMEOUT` the first two readings of a BMC may take. They are four requests."""
    seconds = entry.bmc.timeout_seconds if entry.bmc else None
    return 1 + int(4 * (seconds or 0) / QUERY_TIMEOUT)


class LivenessMonitor:
    """Probes nodes from this host and from their peers, and queries their BMCs.

    The monitor stops by itself: no round starts after a period without requests, and each round has timeouts. Call
    :meth:`keep_running` to keep it running.

    Args:
        dead: the nodes that are presumed dead. Any other node is presumed dead once it has been found silent.
        every: seconds between two rounds, and for which a finished round counts as current.
    """

    def __init__(self, fleet: Fleet, dead: Iterable[str] = (), *, every: float = MAX_PROBE_AGE) -> None:
        self._fleet = fleet
        self._every = every
        self._clock = fleet.environment.monotonic
        self._suspects: tuple[Suspect, ...] = ()
        self._probes: dict[str, BackgroundQuery[RoundResults]] = {}
        self._bmcs: dict[str, BackgroundQuery[PowerReading]] = {}
        self._last_readings: dict[str, PowerReading] = {}
        self._lock = threading.Lock()
        self._dead = {name: _SignsOfLife() for name in dead}
        self._keep_running = False
        self.has_failed_round = False
        """Whether the latest :meth:`observations` lack a vantage point because its round failed."""

    def begin(self, entries: Sequence[NodeEntry]) -> None:
        """Start probing while the cluster is still being polled: from all other nodes, at the hosts.toml addresses."""
        if not self._suspects:
            names = {entry.name for entry in entries}
            others = [node for node in self._fleet.nodes if node.name not in names]
            # These nodes are being connected to right now. Do not exceed the limit on parallel connections.
            self._start_probes(map(probe_targets, entries), others[: self._fleet.policy.parallel])
        self._wake(entries)

    def seconds_until_ready(self, entries: Sequence[NodeEntry], cluster: Cluster) -> float:
        """Return the seconds until every vantage point can have finished one round.

        Arguments as for :meth:`observations`.
        """
        from pvefleet.cli.evidence.probe import PROBE_TIMEOUT

        self._update_targets(entries, cluster)
        return max((watch.seconds_until_result(PROBE_TIMEOUT) for watch in self._probes.values()), default=0.0)

    def observations(self, entries: Sequence[NodeEntry], cluster: Cluster) -> dict[str, Observations]:
        """Return what is known about *entries*, by name. Wait for a new round if there is no current one."""
        self._update_targets(entries, cluster)
        now = self._clock()
        probe_results = {name: partial(watch.latest, since=now - self._every) for name, watch in self._probes.items()}
        bmcs = {entry.name: self._bmcs[entry.name] for entry in entries if entry.name in self._bmcs}
        power = {name: partial(watch.latest, since=now - MAX_BMC_AGE) for name, watch in bmcs.items()}
        for wait_for_probe in probe_results.values():
            wait_for_probe(until=now + QUERY_TIMEOUT)
        for entry in (entry for entry in entries if entry.name in power):
            for period in range(1, _bmc_periods(entry) + 1):
                if power[entry.name](until=now + period * QUERY_TIMEOUT):
                    break
                self._wake(entries)
        # By the time the slowest vantage point has answered, the others have newer results.
        found = {name: result for name, latest in probe_results.items() for result in latest(until=now)}
        self.has_failed_round = not all(found.values())
        readings = {name: latest(until=now) for name, latest in power.items()}
        return {entry.name: self._observations_of(entry.name, found, readings.get(entry.name, ())) for entry in entries}

    def keep_running(self) -> None:
        """Keep probing until :meth:`stop`, even without requests, because a step may outlast the idle timeout."""
        self._keep_running = True
        for query in self._queries:
            query.wake(until_stopped=True)

    def stop(self) -> None:
        """Stop probing."""
        for query in self._queries:
            query.stop()

    @property
    def _queries(self) -> tuple[BackgroundQuery[Any], ...]:
        return *self._probes.values(), *self._bmcs.values()

    def _observations_of(
        self, name: str, found: Mapping[str, RoundResults], power: Sequence[PowerReading]
    ) -> Observations:
        """Combine a node's latest results with every sign of life since the node was presumed dead."""
        probed = {vantage: results[name] for vantage, results in found.items() if name in results and vantage != name}
        with self._lock:
            memory = self._dead.get(name)
            if memory is None:
                signs = {probe.sign for result in probed.values() for probe in result.results}
                silent = ProbeSign.SILENT in signs and ProbeSign.ALIVE not in signs
                if silent and not any(reading.power is Power.ON for reading in power):
                    self._dead[name] = _SignsOfLife()
                return Observations(probed, power=tuple(power))
            first = {
                vantage: replace(result, lrm_status=memory.reports.get(vantage, result.lrm_status))
                for vantage, result in probed.items()
            }
            return Observations(first, tuple(memory.signs), tuple(dict.fromkeys((*memory.on[:1], *power))))

    def _update_targets(self, entries: Sequence[NodeEntry], cluster: Cluster) -> None:
        """Probe *entries* at the addresses that the cluster knows, from every responding node."""
        responding = {node.name for node in cluster.responding_nodes}
        self._start_probes(
            (probe_targets(entry, cluster) for entry in entries),
            [node for node in self._fleet.nodes if node.name in responding],
        )
        self._wake(entries)

    def _start_probes(self, suspects: Iterable[Suspect], peers: Sequence[Node]) -> None:
        """Probe *suspects* from this host and from *peers*. Discard rounds that were for other suspects."""
        from pvefleet.cli.evidence.local_probe import probe_from_this_host

        wanted = tuple(suspects)
        vantages: dict[str, Callable[[], RoundResults]] = {
            WORKSTATION: partial(probe_from_this_host, wanted),
            **{node.name: partial(self._probe_from_peer, node, wanted) for node in peers},
        }
        for name in [name for name in self._probes if name not in vantages or wanted != self._suspects]:
            self._probes.pop(name).stop()
        self._suspects = wanted
        for name in [name for name in vantages if name not in self._probes]:
            probe = partial(self._run_round, name, vantages[name])
            self._probes[name] = BackgroundQuery(
                probe, clock=self._clock, every=self._every, max_parallel=_MAX_PARALLEL_ROUNDS
            )

    def _wake(self, entries: Sequence[NodeEntry]) -> None:
        for entry in entries:
            if entry.name not in self._bmcs and (bmc := bmc_of(self._fleet, entry)) is not None:
                self._bmcs[entry.name] = BackgroundQuery(
                    partial(self._query_bmc, bmc),
                    clock=self._clock,
                    every=MAX_PROBE_AGE,
                    kept=2,
                    timeout=_bmc_periods(entry) * QUERY_TIMEOUT,
                )
            if entry.name in self._bmcs:
                self._bmcs[entry.name].wake(until_stopped=self._keep_running)
        for watch in self._probes.values():
            watch.wake(until_stopped=self._keep_running)

    def _probe_from_peer(self, node: Node, suspects: Sequence[Suspect]) -> RoundResults:
        from pvefleet.cli.evidence.probe import build_probe_script, run_probes

        return run_probes(node, build_probe_script(suspects), vantage=node.name, nonce=self._fleet.environment.nonce())

    def _run_round(self, vantage: str, probe: Callable[[], RoundResults]) -> RoundResults:
        """Run one round of probes from *vantage*, and record any sign of life."""
        try:
            found = probe()
        except (NodeError, LocalFailure):
            return {}
        with self._lock:
            for name, probed in found.items():
                if (memory := self._dead.get(name)) is not None and name != vantage:
                    memory.signs |= dict.fromkeys(seen for seen in probed.results if seen.sign is ProbeSign.ALIVE)
                    if probed.lrm_status is not None and probed.lrm_status.is_read:
                        memory.reports.setdefault(vantage, probed.lrm_status)
        return found

    def _query_bmc(self, bmc: Bmc) -> PowerReading:
        """Query a BMC, long enough after the previous query for both readings to count.

        If the password is unavailable, the power state is unknown, and the other probes continue.
        """
        previous = self._last_readings.get(bmc.node)
        if previous is not None:
            power_off.wait_between_readings(previous, clock=self._clock, pause=self._fleet.environment.pause)
        try:
            reading = power_off.read_power(bmc, self._clock)
        except (UsageError, InventoryError, LocalFailure) as error:
            reading = PowerReading(self._clock(), Power.UNKNOWN, error.message)
        self._last_readings[bmc.node] = reading
        with self._lock:
            if reading.power is Power.ON and (memory := self._dead.get(bmc.node)) is not None:
                memory.on.append(reading)
        return reading
