"""Looking at the cluster for a change: its facts, and what the facts script does not read.

It loads little by itself: reading begins while the rest of a command is still being loaded.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING

from pvefleet.core.node import Node, Outcome
from pvefleet.facts import qnetd
from pvefleet.facts.qnetd import QnetdFacts, QnetdSide
from pvefleet.facts.section import Login, Reads, Section
from pvefleet.fleet.fanout import beside
from pvefleet.fleet.fleet import Fleet

if TYPE_CHECKING:
    from pvefleet.core.evidence import OperatorStatement, Proof
    from pvefleet.evidence.liveness_monitor import LivenessMonitor
    from pvefleet.facts.cluster_facts import ClusterFacts

_LOGIN_SECONDS = 5.0
_SOON = 0.3
"""Seconds by which the facts may be older than the evidence."""


@dataclass(frozen=True, slots=True)
class TimedFacts:
    """A look at the cluster: what was seen and read, and when it began and ended by our clock."""

    facts: ClusterFacts
    sections: frozenset[Section]
    began: float
    ended: float


def begin(fleet: Fleet, sections: frozenset[Section]) -> Callable[[], TimedFacts]:
    """Begin to read what the facts script can, beside whatever comes next, and return what waits for it."""
    from pvefleet.facts import cluster

    # What two threads load at once, they wait for in turns: the script is there before the other one begins.
    cluster.question(*sections)
    clock = fleet.environment.monotonic

    def look() -> TimedFacts:
        began = clock()
        facts = read_all(fleet, sections)
        return TimedFacts(facts, sections, began, clock())

    return beside(look)


def observe(
    fleet: Fleet,
    reads: Reads,
    monitor: LivenessMonitor,
    words: Mapping[str, OperatorStatement],
    server: str = "",
) -> ClusterFacts:
    """Return the facts, with what the facts script does not read: EVIDENCE, QNETD and logins, where asked for."""
    from pvefleet.cluster import expected_votes as expected

    began = fleet.environment.monotonic()
    facts = read_all(fleet, reads, server)
    if Section.EVIDENCE not in reads:
        return facts
    took = fleet.environment.monotonic() - began
    away = [entry for entry in fleet.entries if entry.name in expected.absent(facts)]
    left = monitor.left(away, facts) if away else 0.0
    if left <= _SOON:
        return replace(facts, proofs=_proofs(fleet, facts, monitor, words))
    # Silence takes seconds. What is decided by it rests on the cluster as it is at their end, not as it was before.
    with fleet.waits.signs_of_life([entry.name for entry in away]):
        fleet.environment.pause(max(0.0, left - took))
    later = read_all(fleet, reads, server)
    doubted = {one.node: one for one in _proofs(fleet, facts, monitor, words) if not one.suffices}
    return replace(later, proofs=tuple(doubted.get(one.node, one) for one in _proofs(fleet, later, monitor, words)))


def read_all(fleet: Fleet, reads: Reads, server: str = "") -> ClusterFacts:
    """Return the facts of :func:`observe` without EVIDENCE; new logins are tried while the cluster is being read."""
    logins = [one.node for one in reads if isinstance(one, Login)]
    tried = beside(partial(try_logins, fleet, logins)) if logins else None
    facts = fleet.facts(*(one for one in reads if isinstance(one, Section)))
    if Section.QNETD in reads:
        facts = replace(facts, qnetd=ask_qnetd(fleet, server))
    return replace(facts, logins=tried()) if tried else facts


def ask_qnetd(fleet: Fleet, address: str) -> QnetdFacts:
    """Return what the nodes find at *address*, and what each has for a QDevice."""

    def on_all(work: Callable[[Node], QnetdSide]) -> Sequence[Outcome[QnetdSide]]:
        return fleet.fan_out(work, nodes=fleet.nodes, seconds=qnetd.SECONDS)

    return qnetd.look(address, on_all)


def _proofs(
    fleet: Fleet, facts: ClusterFacts, monitor: LivenessMonitor, words: Mapping[str, OperatorStatement]
) -> tuple[Proof, ...]:
    """Return what is proven of the nodes that are away; waits until everybody has looked for them."""
    from pvefleet.cluster import expected_votes as expected
    from pvefleet.evidence.checks import judge
    from pvefleet.evidence.command import gather, minimum

    listed = {entry.name: entry for entry in fleet.entries}
    names = [name for name in expected.absent(facts) if name in listed]
    found = gather(fleet, names, words=words, facts=facts, monitor=monitor) if names else {}
    return tuple(judge(found[name], minimum(fleet, listed[name])) for name in names)


def try_logins(fleet: Fleet, names: Sequence[str]) -> tuple[tuple[str, str], ...]:
    """Return whether a second, new login works now: each name with why it does not, or with an empty text.

    The connections that are open stay so: they may be the last ones.
    """
    again = [fleet.connect_again(one) for one in fleet.entries if one.name in names and one.name != fleet.stands_on]
    # Who stands on a node needs no login there.
    own = ((fleet.stands_on, ""),) if fleet.stands_on in names else ()
    outcomes = fleet.fan_out(
        lambda node: node.run(("true",), timeout=_LOGIN_SECONDS), nodes=again, seconds=_LOGIN_SECONDS
    )
    for node in again:
        node.close()
    return own + tuple((one.node, one.error.message if one.error else "") for one in outcomes)
