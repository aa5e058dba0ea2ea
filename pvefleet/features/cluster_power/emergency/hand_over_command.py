"""The caller's side of an emergency shutdown: one thread per node, so that no node can delay another."""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial

from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import NodeError, PvefleetError, TimedOut
from pvefleet.core.node import Node, Outcome
from pvefleet.facts import cluster
from pvefleet.facts.cluster import NodeReading, RawFacts
from pvefleet.facts.pve import pmxcfs
from pvefleet.facts.section import Section
from pvefleet.facts.sources import compose_script, script_seconds
from pvefleet.features.cluster_power.emergency.bundle import bundle_for
from pvefleet.features.cluster_power.emergency.order import CALLER, EXCHANGE, RECEIVE, Order
from pvefleet.features.cluster_power.emergency.procedure import HAND_OVER_TIMEOUT
from pvefleet.features.cluster_power.emergency.record import NewerFormat, NodeRecord, read_records
from pvefleet.model.cluster import Cluster, reconcile
from pvefleet.transport.fanout import start_in_background

MAX_WAIT_SECONDS = 3.0
"""How long the plan waits for the other nodes, once the first has responded."""
GRACE_SECONDS = 0.5
"""How long a confirmed shutdown waits for the other members, once half of the nodes have responded."""
_SOURCE_SECONDS = 2.0
_IDENTITY_SECONDS = 20.0
_IDENTITY_SOURCES = frozenset({"uid", "machine", "pveversion", "authkey", "conf-local"})
"""The hand-over depends on these. They read local files, so they are slow only on an overloaded node."""
_SLOW_SOURCES = frozenset({"ceph-status", "ceph-osds", "ceph-tree", "ceph-noout"})
_EXCHANGE_SECONDS = 5.0
EXCHANGE_INTERVAL = 0.7
_TICK_SECONDS = 0.02
_FAILURES_UNTIL_OFF = 2


@dataclass(slots=True)
class Contact:
    """What the caller knows about one node. Only the node's own thread changes it.

    Attributes:
        reading: the outcome of the poll; None while it is pending.
        run, header: the run whose job the node is carrying out; empty until the node has confirmed one.
        error: why the node has not confirmed the job.
        is_wrong_host: the node has failed its own identity check.
        failures: the number of consecutive exchanges in which the node did not respond.
    """

    node: Node
    reading: Outcome[NodeReading] | None = None
    run: str = ""
    header: str = ""
    error: str = ""
    is_wrong_host: bool = False
    failures: int = 0

    @property
    def has_responded(self) -> bool:
        """Whether the node has answered the poll."""
        return self.reading is not None and self.reading.value is not None

    @property
    def is_unresponsive(self) -> bool:
        """Whether the node has stopped responding since the hand-over, or never has."""
        return self.failures >= _FAILURES_UNTIL_OFF


class Contacts:
    """Polls all nodes, hands the job over, and relays the nodes' records."""

    def __init__(self, fleet: Fleet, sections: frozenset[Section]) -> None:
        self._fleet, self._clock = fleet, fleet.environment.monotonic
        self._script = _quick_script(sections)
        self._records: dict[str, NodeRecord] = {}
        self._lock, self._stopped = threading.Lock(), threading.Event()
        self.by_name = {node.name: Contact(node) for node in fleet.nodes}
        self._polls = {name: start_in_background(partial(self._poll, one)) for name, one in self.by_name.items()}

    def facts(self, *, is_urgent: bool) -> Cluster:
        """Return the facts of the nodes that respond soon after the first.

        If *is_urgent*, the wait gets shorter once half of the nodes have responded, and ends if corosync has lost the
        others.
        """
        contacts, began, end, checked = self.by_name.values(), self._clock(), float("inf"), 0
        while self._clock() < end and (pending := [peer.node.name for peer in contacts if peer.reading is None]):
            if (responded := sum(contact.has_responded for contact in contacts)) > checked:
                checked, end = responded, min(end, self._clock() + MAX_WAIT_SECONDS)
                if is_urgent and 2 * responded >= len(contacts):
                    end = min(end, self._clock() + GRACE_SECONDS)
                    facts = self._assemble(self._clock() - began)
                    members = facts.membership
                    if members.main and not any(map(members.seen_by, pending)):
                        return facts
            self._fleet.environment.pause(_TICK_SECONDS)
        return self._assemble(self._clock() - began)

    def _assemble(self, seconds: float) -> Cluster:
        fleet = self._fleet
        outcomes = tuple(contact.reading or _pending(name, seconds) for name, contact in self.by_name.items())
        names = tuple((entry.name, entry.pve_name) for entry in fleet.entries)
        taken_at, skew = fleet.environment.timestamp(), fleet.policy.clock_skew_seconds
        return reconcile(RawFacts(fleet.cluster, taken_at, skew, fleet.here, self._script.sections, names, outcomes))

    def hand_over(self, order: Order, seconds_left: Callable[[], float]) -> None:
        """Start handing the job to all nodes of *order*. A node whose poll is still pending gets it afterwards."""
        for name in order.hostnames.keys() & self.by_name.keys():
            start_in_background(partial(self._follow, self.by_name[name], order, seconds_left))

    def records(self) -> Sequence[NodeRecord]:
        """Return the newest record of each node."""
        with self._lock:
            return [record for _, record in sorted(self._records.items())]

    def stop(self) -> None:
        """End all threads. The jobs continue."""
        self._stopped.set()

    def _poll(self, contact: Contact) -> None:
        fleet, environment = self._fleet, self._fleet.environment
        # If a source times out on a busy node, the second attempt gets no longer timeouts.
        read = partial(
            cluster.read_node,
            poll_script=self._script,
            nonce=environment.nonce(),
            clock=environment.clock,
            slow_node_seconds=_SOURCE_SECONDS,
        )
        try:
            contact.reading = fleet.fan_out(read, nodes=(contact.node,), seconds=self._script.seconds)[0]
        except PvefleetError as error:
            contact.reading = Outcome(contact.node.name, None, NodeError(contact.node.name, error.message), 0.0)

    def _follow(self, contact: Contact, order: Order, seconds_left: Callable[[], float]) -> None:
        self._polls[contact.node.name]()
        while not (self._stopped.is_set() or contact.is_wrong_host):
            try:
                if not contact.run:
                    self._hand_over(contact, order, seconds_left)
                if contact.run:
                    self._exchange(contact.node)
                contact.failures = 0
            except NodeError as error:
                contact.failures += 1
                contact.error = "" if contact.run else error.message
            self._stopped.wait(EXCHANGE_INTERVAL)

    def _hand_over(self, contact: Contact, order: Order, seconds_left: Callable[[], float]) -> None:
        node = contact.node
        if not contact.has_responded or contact.failures:
            # Connect first, so that the login does not add to the time that the node is given.
            node.run(("true",), timeout=_EXCHANGE_SECONDS)
        result = node.run(RECEIVE, timeout=HAND_OVER_TIMEOUT, stdin=bundle_for(node.name, order, seconds_left()))
        try:
            reply = json.loads(result.text)
        except ValueError:
            reply = {"error": result.error_text.strip().rpartition("\n")[2] or f"exit status {result.exit}"}
        contact.header, contact.error = reply.get("header", ""), reply.get("mismatch") or reply.get("error", "")
        contact.run, contact.is_wrong_host = reply.get("run", ""), "mismatch" in reply

    def _exchange(self, node: Node) -> None:
        known = "".join(f"{record.line}\n" for record in self.records())
        argv = ("/bin/sh", "-c", EXCHANGE, "pvefleet-emergency", CALLER)
        result = node.run(argv, timeout=_EXCHANGE_SECONDS, stdin=known.encode())
        try:
            records = read_records(result.text.splitlines())
        except NewerFormat:
            return
        with self._lock:
            for record in records:
                last = self._records.get(record.node)
                if last is None or (last.run, last.sequence) < (record.run, record.sequence):
                    self._records[record.node] = record


def _quick_script(sections: frozenset[Section]) -> cluster.FactsScript:
    """Return the poll's script with short timeouts for the facts that only the plan needs. Each job reads its own."""
    regular = cluster.script_for_sections(*sections)
    sources = tuple(
        replace(
            source,
            seconds=_IDENTITY_SECONDS if source.name in _IDENTITY_SOURCES else min(source.seconds, _SOURCE_SECONDS),
        )
        for source in regular.sources
        if source.name not in _SLOW_SOURCES
    )
    probe = pmxcfs.PROBE
    script, seconds = compose_script(sources, probe), script_seconds(sources, probe)
    return cluster.FactsScript(regular.sections, script, seconds, sources, probe)


def _pending(name: str, seconds: float) -> Outcome[NodeReading]:
    return Outcome(
        name, None, TimedOut(name, f"{name} did not respond within {seconds:.1f} s", seconds=seconds), seconds
    )
