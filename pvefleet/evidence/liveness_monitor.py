"""Looking for silent nodes all the time, as long as something rests on their silence.

A look takes seconds, because a node that lives may take so long to answer, and whoever waits for one then acts on what
is as old as it took. So a new look begins every second, and a question is answered by those that have just ended: it
rests on the same, and only the first one has to be waited for.

Once a node is taken for dead, whatever any look sees of it is told from then on, however silent it is later.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Any

from pvefleet.core.bmc import Bmc, Power, PowerReading
from pvefleet.core.errors import InventoryError, NodeError, UsageError
from pvefleet.core.evidence import HERE, Look, Sign
from pvefleet.core.inventory import NodeEntry
from pvefleet.core.node import Node
from pvefleet.evidence import power_off
from pvefleet.evidence.bmc import bmc_of
from pvefleet.evidence.evidence_probe import Probed, Sighting, Suspect
from pvefleet.evidence.evidence_record import suspect
from pvefleet.evidence.watch import GIVEN_UP, Watch
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.observation import Seen

if TYPE_CHECKING:
    from parsers.lrm_status import LrmStatus
    from pvefleet.engine.procedure import Procedure
    from pvefleet.evidence.probe import ProbeScript
    from pvefleet.fleet.fleet import Fleet

SERVES = 1.0
"""Seconds for which a look that has ended is as good as one that ends now: until the next one does."""
BMC_SERVES = 3.0
"""The same for the answer of a BMC, which is asked less often: no machine starts as fast."""
_AT_ONCE = 4
"""So many looks are under way at a vantage point: each takes three seconds, and the node's other sessions stay free."""

Found = Mapping[str, Probed]
"""What a look from one vantage point brings, by the name of who was looked for; empty where it failed."""


@dataclass
class _Memory:
    """Signs of life of a node that is taken for dead."""

    signs: dict[Look, None] = field(default_factory=dict)
    reports: dict[str, Seen[LrmStatus]] = field(default_factory=dict)
    """The first report of its HA agent that each vantage point has read: another one is a sign, too."""
    on: list[PowerReading] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Monitored:
    """A procedure that takes nodes for lost, and who has been looking for them since before it was made."""

    procedure: Procedure[Any]
    monitor: LivenessMonitor


class LivenessMonitor:
    """Looks for nodes from this machine and from their peers, and asks their BMCs.

    It ends by itself: no look begins once nobody has asked for a while, and each has limits of its own. Only where it
    is told to :meth:`stay` it goes on.

    Args:
        dead: the nodes that are taken for dead; any other one is as soon as it was found silent.
        every: seconds from one look to the next, and for which one that has ended is as good as one that ends now.
    """

    def __init__(self, fleet: Fleet, dead: Iterable[str] = (), *, every: float = SERVES) -> None:
        self._fleet = fleet
        self._every = every
        self._clock = fleet.environment.monotonic
        self._suspects: tuple[Suspect, ...] = ()
        self._looks: dict[str, Watch[Found]] = {}
        self._bmcs: dict[str, Watch[PowerReading]] = {}
        self._said: dict[str, PowerReading] = {}
        self._noting = threading.Lock()
        self._dead = {name: _Memory() for name in dead}
        self._stays = False

    def begin(self, entries: Sequence[NodeEntry]) -> None:
        """Begin to look for nodes while the cluster is still being read: from everybody else, where hosts.toml says."""
        if not self._suspects:
            names = {entry.name for entry in entries}
            others = [node for node in self._fleet.nodes if node.name not in names]
            # Those are being connected to right now: no more than that at the same time.
            self._seek(map(suspect, entries), others[: self._fleet.policy.parallel])
        self._wake(entries)

    def left(self, entries: Sequence[NodeEntry], facts: ClusterFacts) -> float:
        """Return in how many seconds everybody can have looked for nodes once. Arguments as of :meth:`seen`."""
        from pvefleet.evidence.probe import SILENCE

        self._go_by(entries, facts)
        return max((one.left(SILENCE) for one in self._looks.values()), default=0.0)

    def seen(self, entries: Sequence[NodeEntry], facts: ClusterFacts) -> dict[str, Sighting]:
        """Return what is known of nodes, by their names. What nobody has looked at just now is waited for."""
        self._go_by(entries, facts)
        now = self._clock()
        looks = {name: partial(one.latest, since=now - self._every) for name, one in self._looks.items()}
        bmcs = {entry.name: self._bmcs[entry.name] for entry in entries if entry.name in self._bmcs}
        power = {name: partial(one.latest, since=now - BMC_SERVES) for name, one in bmcs.items()}
        for look in looks.values():
            look(until=now + GIVEN_UP)
        for reading in power.values():
            reading(until=now + GIVEN_UP)
        # By the time that the slowest has answered, the others have looked again.
        found = {name: one for name, latest in looks.items() for one in latest(until=now)}
        readings = {name: latest(until=now) for name, latest in power.items()}
        return {entry.name: self._sighting(entry.name, found, readings.get(entry.name, ())) for entry in entries}

    def stay(self) -> None:
        """Look on until it is stopped, asked or not: what is being done now may take longer than anybody waits."""
        self._stays = True
        for look in self._looks.values():
            look.wake(for_good=True)
        for reading in self._bmcs.values():
            reading.wake(for_good=True)

    def stop(self) -> None:
        """Look no more."""
        for look in self._looks.values():
            look.stop()
        for reading in self._bmcs.values():
            reading.stop()

    def _sighting(self, name: str, found: Mapping[str, Found], power: Sequence[PowerReading]) -> Sighting:
        """Return what is known of a node by the last looks and answers, and by all since it is taken for dead."""
        probed = {vantage: one[name] for vantage, one in found.items() if name in one and vantage != name}
        with self._noting:
            memory = self._dead.get(name)
            if memory is None:
                silent = not any(look.sign is Sign.ALIVE for one in probed.values() for look in one.looks)
                if silent and not any(reading.power is Power.ON for reading in power):
                    self._dead[name] = _Memory()
                return Sighting(probed, power=tuple(power))
            first = {
                vantage: replace(one, agent=memory.reports.get(vantage, one.agent)) for vantage, one in probed.items()
            }
            return Sighting(first, tuple(memory.signs), tuple(dict.fromkeys((*memory.on[:1], *power))))

    def _go_by(self, entries: Sequence[NodeEntry], facts: ClusterFacts) -> None:
        """Look for nodes where the cluster says that they are to be found, from everybody that was read."""
        read = {node.name for node in facts.responding_nodes}
        self._seek((suspect(entry, facts) for entry in entries), [one for one in self._fleet.nodes if one.name in read])
        self._wake(entries)

    def _seek(self, suspects: Iterable[Suspect], peers: Sequence[Node]) -> None:
        """Look for these, from here and from *peers*; what has looked for others says nothing of them."""
        from pvefleet.evidence.probe import question
        from pvefleet.fleet.local import LocalNode

        wanted = tuple(suspects)
        vantages: dict[str, Node] = {HERE: LocalNode(HERE), **{node.name: node for node in peers}}
        for name in [name for name in self._looks if name not in vantages or wanted != self._suspects]:
            self._looks.pop(name).stop()
        self._suspects = wanted
        for name in [name for name in vantages if name not in self._looks]:
            look = partial(self._look, vantages[name], question(wanted, peer=name != HERE))
            self._looks[name] = Watch(look, clock=self._clock, every=self._every, at_once=_AT_ONCE)

    def _wake(self, entries: Sequence[NodeEntry]) -> None:
        for entry in entries:
            if entry.name not in self._bmcs and (bmc := bmc_of(self._fleet, entry)) is not None:
                self._bmcs[entry.name] = Watch(partial(self._ask, bmc), clock=self._clock, every=SERVES, kept=2)
            if entry.name in self._bmcs:
                self._bmcs[entry.name].wake(for_good=self._stays)
        for watch in self._looks.values():
            watch.wake(for_good=self._stays)

    def _look(self, node: Node, asked: ProbeScript) -> Found:
        """Look once from one vantage point, and note what lives."""
        from pvefleet.evidence.probe import ask

        try:
            found = ask(node, asked, vantage=node.name, nonce=self._fleet.environment.nonce())
        except NodeError:
            return {}
        with self._noting:
            for name, probed in found.items():
                if (memory := self._dead.get(name)) is not None and name != node.name:
                    memory.signs |= dict.fromkeys(look for look in probed.looks if look.sign is Sign.ALIVE)
                    if probed.agent is not None and probed.agent.value is not None:
                        memory.reports.setdefault(node.name, probed.agent)
        return found

    def _ask(self, bmc: Bmc) -> PowerReading:
        """Ask a BMC, long enough after the last time for both answers to count.

        Where its password is not to be had it cannot be asked, which is no reason to look no further.
        """
        before = self._said.get(bmc.node)
        if before is not None:
            power_off.let_pass(before, clock=self._clock, pause=self._fleet.environment.pause)
        try:
            reading = power_off.read(bmc, self._clock)
        except (UsageError, InventoryError) as error:
            reading = PowerReading(self._clock(), Power.UNKNOWN, error.message)
        self._said[bmc.node] = reading
        with self._noting:
            if reading.power is Power.ON and (memory := self._dead.get(bmc.node)) is not None:
                memory.on.append(reading)
        return reading
