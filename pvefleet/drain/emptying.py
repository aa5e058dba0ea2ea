"""How a node is emptied: who goes where, who is shut down for the time, and what keeps it from being done."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from pvefleet.cluster import ssh_trust
from pvefleet.cluster.ha_view import ha_view
from pvefleet.cluster.membership import membership
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.words import count
from pvefleet.drain.guest_verdicts import GuestVerdicts, Medium, StoppedGuest, Wish, guest_verdicts
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.failover.destination import Migration
from pvefleet.failover.takeover import has_quorum
from pvefleet.findings.drain import GUESTS_CANNOT_LEAVE, HA_TAKES_NO_ORDERS
from pvefleet.guests import guest_lanes
from pvefleet.ha import guest_steps
from pvefleet.ha.ha_orders import takes_orders
from pvefleet.replication.replication_steps import COPY_READS

READS = frozenset({Section.GUESTS, Section.HA, Section.HOST_KEY, Section.ROOM, *COPY_READS, *guest_lanes.READS})
_LEAST = 1800.0
_SLOWEST = 50 * 2**20
"""Bytes of memory that HA moves in a second, at the very least."""


@dataclass(frozen=True, slots=True)
class Emptied:
    """How a node is emptied. Which node takes a guest may change with every look: it is no reason to think again.

    Attributes:
        through: the node whose ``ha-manager`` is asked.
        going: the guests that are migrated; *migrations* say how.
        pve_names: what the cluster calls the nodes.
        within: seconds that HA may take to move its own.
    """

    node: str
    through: str
    going: tuple[int, ...]
    stops: tuple[StoppedGuest, ...]
    media: tuple[Medium, ...]
    migrations: tuple[Migration, ...] = field(compare=False)
    pve_names: Mapping[str, str] = field(compare=False)
    within: float = field(compare=False)


def emptied(facts: ClusterFacts, node: str, verdicts: GuestVerdicts) -> Emptied:
    """Return how *node* is emptied, by the verdicts on its guests."""
    if not (member := has_quorum(facts, node=node)).met:
        raise Refused(member.why, hint="fab cluster.status")
    through = guest_steps.writer(facts, ha_view(facts, membership(facts)))
    if not through:
        raise Refused("/etc/pve takes writes on no node: HA cannot be told anything")
    return Emptied(
        node=node,
        through=through,
        going=tuple(one.vmid for one in verdicts.migrations),
        stops=tuple(one for one, _ in verdicts.stops),
        media=verdicts.media,
        migrations=verdicts.migrations,
        pve_names={one.name: one.pve_name for one in facts.nodes},
        within=_LEAST + verdicts.memory / _SLOWEST,
    )


def emptying_findings(facts: ClusterFacts, node: str, wish: Wish) -> Iterator[Finding]:
    """Yield what keeps a node from being emptied."""
    orders = takes_orders(facts)
    if not orders.met:
        yield HA_TAKES_NO_ORDERS.finding(facts.cluster or "cluster", orders.why)
    verdicts = guest_verdicts(facts, node, wish)
    yield from verdicts.unknown_findings(node)
    if verdicts.stuck:
        told = ", ".join(map(str, verdicts.by_memory))
        static = (f"HA goes by the number of guests alone; with crs: ha=static {told} could leave",) if told else ()
        numbers = ", ".join(str(one.vmid) for one in verdicts.stuck)
        message = f"{node} has {count(len(verdicts.stuck), 'guest')} that cannot leave: {numbers}"
        yield GUESTS_CANNOT_LEAVE.finding(node, message, static)
    yield from ssh_trust.strangers(facts, {one.target for one in verdicts.migrations})
