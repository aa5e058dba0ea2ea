"""``node.drain`` and ``node.undrain``: a node is emptied and left in maintenance, and gets back what was there.

HA's guests go by the node's maintenance, the others by Proxmox VE's own migration, side by side. One that fails keeps
no other. What the drain has moved or shut down stands in its journal: that is what comes back.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import ClassVar

from pvefleet.cluster import ssh_trust
from pvefleet.cluster.ha_view import ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.run import GuestMove
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.drain import ceph_steps, checks, node_steps
from pvefleet.drain.emptying import READS, Emptied, emptied, emptying_findings
from pvefleet.drain.guest_verdicts import StoppedGuest, Wish, guest_verdicts
from pvefleet.engine.procedure import Lane, Procedure
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.failover.destination import Migration, MigrationMode
from pvefleet.failover.migrate import row_of
from pvefleet.failover.migration_plan import migration_plan
from pvefleet.failover.takeover import has_quorum
from pvefleet.findings.drain import HA_TAKES_NO_ORDERS
from pvefleet.guests.guest_inventory import guest_inventory
from pvefleet.ha import guest_steps
from pvefleet.ha.ha_orders import takes_orders


@dataclass(frozen=True, slots=True)
class Drain(Procedure[Emptied]):
    """Empty a node, and leave it in maintenance. The options are those of :class:`Wish`."""

    name: ClassVar[str] = "node.drain"
    reads: ClassVar[frozenset[Section]] = READS
    premise_type: ClassVar[type[Emptied]] = Emptied
    stops_all: ClassVar[bool] = False

    node: str
    stop_rest: bool = False
    eject: bool = False

    @property
    def summary(self) -> str:
        """What it does."""
        return f"move every guest off {self.node}"

    @property
    def wish(self) -> Wish:
        """What the operator allows."""
        return Wish(self.stop_rest, self.eject)

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield what keeps guests there, or HA from moving its own."""
        yield from emptying_findings(facts, self.node, self.wish)

    def guest_moves(self, facts: ClusterFacts) -> tuple[GuestMove, ...]:
        """Return what becomes of each guest of the node."""
        return tuple(guest_verdicts(facts, self.node, self.wish).rows(self.node))

    def premise(self, facts: ClusterFacts) -> Emptied:
        """Return who goes, and who is shut down."""
        return emptied(facts, self.node, guest_verdicts(facts, self.node, self.wish))

    def lanes(self, premise: Emptied) -> Iterator[Lane]:
        """Yield what HA is told, until it has moved its own; beside it a lane for each guest that is none of HA's."""
        node, through = premise.node, premise.through
        media = node_steps.by_guest(premise.media)
        first = [node_steps.eject_step(some, node) for vmid, some in media.items() if vmid not in premise.going]
        first += [node_steps.stop_step(one, node, through) for one in premise.stops if one.ha]
        yield Lane(
            (*first, node_steps.maintenance_step(node, premise.pve_names[node], through), node_steps.left_step(premise))
        )
        for one in premise.stops:
            if one.ha is None:
                yield Lane((node_steps.stop_step(one, node, through),))
        for migration in premise.migrations:
            lane = node_steps.moving_lane(migration, premise.pve_names)
            before = (node_steps.eject_step(media[migration.vmid], node),) if migration.vmid in media else ()
            yield replace(lane, steps=(*before, *lane.steps))

    def moved(self, premise: Emptied) -> tuple[GuestMove, ...]:
        """Return where the guests are that were migrated."""
        return tuple(map(row_of, premise.migrations))

    def told(self, premise: Emptied) -> tuple[str, ...]:
        """Return how it ends, and what does not come back by itself."""
        media = (f"qm set {one.vmid} --{one.drive} {one.name},media=cdrom" for one in premise.media)
        return (
            f"{self.node} stays in maintenance, and takes no guest, until fab node.undrain {self.node}",
            *(f"a medium was taken out; to have it back, on {self.node}: {command}" for command in media),
        )


@dataclass(frozen=True, slots=True)
class Returned:
    """What comes back to a node. For *migrations* and *going* see :class:`Emptied`.

    Attributes:
        rests: is it in maintenance?
        noout: the nodes through which Ceph's ``noout`` is taken back, where a change of ours has left it.
    """

    node: str
    through: str
    rests: bool
    going: tuple[int, ...]
    starts: tuple[StoppedGuest, ...]
    migrations: tuple[Migration, ...] = field(compare=False)
    pve_names: Mapping[str, str] = field(compare=False)
    noout: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Undrain(Procedure[Returned]):
    """End a node's maintenance, and bring back what was drained from it.

    Attributes:
        away: guests that a drain has migrated, each with the node that took it.
        stopped: guests that it has shut down.
    """

    name: ClassVar[str] = "node.undrain"
    reads: ClassVar[frozenset[Section]] = READS | ceph_steps.BACK_READS
    premise_type: ClassVar[type[Returned]] = Returned
    stops_all: ClassVar[bool] = False

    node: str
    away: tuple[tuple[int, str], ...] = ()
    stopped: tuple[StoppedGuest, ...] = ()

    @property
    def summary(self) -> str:
        """What it does."""
        return f"give {self.node} its guests back"

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield that HA takes no orders."""
        orders = takes_orders(facts)
        if not orders.met:
            yield HA_TAKES_NO_ORDERS.finding(facts.cluster or "cluster", orders.why)
        yield from ssh_trust.strangers(facts, {self.node})

    def guest_moves(self, facts: ClusterFacts) -> tuple[GuestMove, ...]:
        """Return who comes back, and who does not, and why."""
        coming, staying = self._coming(facts)
        rows = [GuestMove(vmid, name, "", "", None, None, False, why, ()) for vmid, name, why in staying]
        return tuple(sorted((*map(row_of, coming), *rows), key=lambda one: one.guest))

    def premise(self, facts: ClusterFacts) -> Returned:
        """Return who comes back, and who is started."""
        if not (member := has_quorum(facts, node=self.node)).met:
            raise Refused(member.why, hint="fab cluster.status")
        coming, _ = self._coming(facts)
        owned = {one.vmid for one in guest_inventory(facts).guests if one.node == self.node}
        return Returned(
            node=self.node,
            through=guest_steps.writer(facts, ha_view(facts, membership(facts))),
            rests=not checks.in_service(facts, node=self.node).met,
            going=tuple(one.vmid for one in coming),
            starts=tuple(one for one in self.stopped if one.vmid in owned),
            migrations=coming,
            pve_names={one.name: one.pve_name for one in facts.nodes},
            noout=ceph_steps.left(facts),
        )

    def lanes(self, premise: Returned) -> Iterator[Lane]:
        """Yield the end of the maintenance with what HA starts again; beside it a lane for each other guest."""
        node, through = premise.node, premise.through
        first = [node_steps.service_step(node, premise.pve_names[node], through)] if premise.rests else []
        first += [node_steps.start_step(one, node, through) for one in premise.starts if one.ha]
        if first:
            yield Lane(tuple(first))
        for one in premise.starts:
            if one.ha is None:
                yield Lane((node_steps.start_step(one, node, through),))
        for migration in premise.migrations:
            yield node_steps.moving_lane(migration, premise.pve_names)
        if premise.noout:
            yield Lane((ceph_steps.release_when_well(premise.noout),))

    def _coming(self, facts: ClusterFacts) -> tuple[tuple[Migration, ...], list[tuple[int, str, str]]]:
        """Return who comes back; and number and name of those who do not, with the reason."""
        places = {one.vmid: one for one in guest_inventory(facts).guests}
        there = [vmid for vmid, taker in self.away if vmid in places and places[vmid].node == taker]
        others = [places[vmid] for vmid, _ in self.away if vmid in places and vmid not in there]
        staying = [
            (one.vmid, one.name or "", f"somebody has moved it to {one.node} since")
            for one in others
            if one.node != self.node
        ]
        if not there:
            return (), staying
        plan = migration_plan(facts, ",".join(map(str, there)), self.node, MigrationMode.MIGRATE)
        return plan.migrations, [*staying, *((one.vmid, one.name, one.why) for one in plan.staying)]
