"""``ha.migrate`` and ``ha.relocate``: have HA move an HA guest, and the guests that a rule keeps with it."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import ClassVar

from pvefleet.core.advice import Fix, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.drain import MIGRATION_WOULD_FAIL
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import Procedure, Traits
from pvefleet.features.guests.placement.prerequisites import migration_doubts
from pvefleet.features.guests.placement.transfer_fit import transfer_findings
from pvefleet.features.guests.provider_findings import guest_stop_findings
from pvefleet.features.guests.steps.copy_estimate import estimate_promised
from pvefleet.features.guests.steps.downtime import impact_line, migration_impact, restart_impact
from pvefleet.features.guests.steps.provider_gate import with_provider_gate
from pvefleet.features.ha.forced_stop import shutdown_warning
from pvefleet.features.ha.move_request import MIGRATE, RELOCATE, MoveRequest, Premise
from pvefleet.features.migration.destination import Destination
from pvefleet.features.migration.guest_remedies import obstacle_fix
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import GuestState

_RELOCATE_FIX = (
    pvefleet_step(
        "Relocate the guest instead, which stops it and starts it on the target",
        TaskCall("ha.relocate {guest} {to} --plan"),
    ),
)


@dataclass(frozen=True, slots=True)
class _MoveGuest(Procedure[Premise]):
    """Move one guest to another node. *guest* is its VMID, its name or its HA service ID."""

    traits = Traits(step_guard=with_provider_gate)
    verb: ClassVar[str]

    guest: str
    node: str
    accepted: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        return f"{self.verb} guest {self.guest} to {self.node}"

    @property
    def _order(self) -> MoveRequest:
        return MoveRequest(self.verb, self.guest, self.node)

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        """Yield HA's own objections, and the obstacles that HA does not check: disks, devices and capacity."""
        yield from self._order.findings(cluster)
        target, movers = Destination(cluster, self.node), self._order.moving_sids(cluster)
        guests = [guest for guest in cluster.guests if guest.sid in movers and guest.node != self.node]
        yield from transfer_findings(cluster, ((guest.node, self.node) for guest in guests))
        yield from migration_doubts(cluster, {guest.vmid: self.node for guest in guests})
        running = (guest for guest in guests if guest.state is GuestState.RUNNING)
        restarted = {guest.vmid for guest in running if guest.type == "lxc" or self.verb != MIGRATE}
        yield from guest_stop_findings(cluster, restarted)
        for guest in guests:
            fit = target.fit(guest, by_ha=True, live=self.verb == MIGRATE)
            if fit.may_try:
                target.reserve(guest)
            if not fit.why:
                continue
            fix: Fix = _RELOCATE_FIX if fit.obstacles and not target.fit(guest, by_ha=True, live=False).why else ()
            fix = fix or obstacle_fix(cluster, guest, self.node, fit)
            verdict = "cannot be moved" if fit.obstacles else "may fail to move"
            message = f"{guest.sid} {verdict} to {self.node}: {fit.why}"
            yield MIGRATION_WOULD_FAIL.finding(
                guest.sid, message, fix=fix, guest=self.guest, node=guest.node, to=self.node
            )

    def premise(self, cluster: Cluster) -> Premise:
        return self._order.premise(cluster)

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:
        guests = premise.promises(self.node)
        copies = estimate_promised(cluster, guests, live=self.verb == MIGRATE)
        running = [guest for guest in guests if guest.running]
        if running and self.verb == RELOCATE:
            lines = restart_impact("down until restarted on the target", running, copies)
            return (*lines, shutdown_warning(guest.sid for guest in running))
        stopped = () if running else impact_line("no downtime (already stopped)", guests)
        return (*stopped, *migration_impact(guests, copies))

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        return self._order.lanes(premise)


@dataclass(frozen=True, slots=True)
class MigrateGuest(_MoveGuest):
    """Have HA migrate a guest."""

    name = "ha.migrate"
    verb: ClassVar[str] = MIGRATE


@dataclass(frozen=True, slots=True)
class RelocateGuest(_MoveGuest):
    """Have HA shut a guest down, move it, and start it again."""

    name = "ha.relocate"
    verb: ClassVar[str] = RELOCATE
