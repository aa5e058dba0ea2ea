"""``node.drain``: move all running guests off a node and leave it in maintenance mode.

Maintenance mode moves the HA guests, while Proxmox VE's own migration moves the others in parallel. A failed guest does
not block the others. The run journal records which guests were moved or shut down, and ``node.undrain`` uses it to
bring them back.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial
from typing import ClassVar

from pvefleet.core.advice import NextStep, native_step, pvefleet_step, remark, suggest
from pvefleet.core.finding import Finding
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.demands import answer
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Procedure, Traits
from pvefleet.engine.reports.runs import Details
from pvefleet.features.guests.steps.provider_gate import with_provider_gate
from pvefleet.features.maintenance import node_steps, stop_steps, unplanned_guests
from pvefleet.features.maintenance.drain_plan import (
    DrainPlan,
    drain_findings,
    drain_impact,
    plan_drain,
    plan_rows,
    stalled_guests,
)
from pvefleet.features.maintenance.guest_verdicts import guest_verdicts
from pvefleet.features.maintenance.options import DrainOptions
from pvefleet.features.migration.migrate_and_failback import migration_row
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import Check


@dataclass(frozen=True, slots=True)
class EmptyNode(Procedure[DrainPlan]):
    """The base of the procedures that move all guests off one node."""

    powers_off: ClassVar[bool] = False

    node: str
    stop_rest: bool = False
    eject: bool = False

    @property
    def drain_options(self) -> DrainOptions:
        """The operator's drain options."""
        return DrainOptions(self.stop_rest, self.eject)

    def plan_details(self, premise: DrainPlan | None, cluster: Cluster) -> Details:  # noqa: ARG002
        return Details(guests=plan_rows(cluster, (self.node,), self.drain_options))

    def premise(self, cluster: Cluster) -> DrainPlan:
        return plan_drain(cluster, self.node, guest_verdicts(cluster, self.node, self.drain_options))

    def impact(self, premise: DrainPlan, cluster: Cluster) -> tuple[str, ...]:
        stalled = stalled_guests(cluster, (premise,), powers_off=self.powers_off)
        return drain_impact((premise,), until="node.undrain", stalled=stalled)


@dataclass(frozen=True, slots=True)
class Drain(EmptyNode):
    """Drain a node and leave it in maintenance mode. The options are those of :class:`DrainOptions`."""

    name = "node.drain"
    traits = Traits(depends_on=("quorum", "version", "guest_processes"), stops_all=False, step_guard=with_provider_gate)

    suspend_rules: bool = False

    @property
    def summary(self) -> str:
        return f"drain {self.node}"

    @property
    def drain_options(self) -> DrainOptions:
        return DrainOptions(self.stop_rest, self.eject, suspend_rules=self.suspend_rules)

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        yield from drain_findings(cluster, self.node, self.drain_options)

    def lanes(self, premise: DrainPlan) -> Iterator[Lane]:
        yield from node_steps.then_verify(
            self._lanes(premise), premise.promises, self.node, give_up=(_is_empty(premise),)
        )

    def _lanes(self, premise: DrainPlan) -> Iterator[Lane]:
        """Yield one lane for the HA steps, which ends when the HA guests have left, and one for each non-HA guest."""
        ejects = {medium.vmid: node_steps.eject_step(premise, medium.vmid) for medium in premise.media}
        first = [step for vmid, step in ejects.items() if vmid not in premise.going]
        first += [step for guest in premise.stops if guest.ha for step in stop_steps.stop_steps(guest, premise)]
        first += node_steps.suspend_steps(premise)
        if not premise.without_maintenance:
            first.append(node_steps.maintenance_step(premise))
        # Without promises, no verification follows.
        wait = node_steps.wait_for_ha_step(premise, done=() if premise.promises else (_is_empty(premise),))
        yield Lane((*first, wait))
        for stopped in premise.stops:
            if stopped.ha is None:
                yield Lane(stop_steps.stop_steps(stopped, premise))
        for migration in premise.migrations:
            lane = node_steps.migration_lane(migration, premise.pve_names)
            before = (ejects[migration.vmid],) if migration.vmid in ejects else ()
            yield replace(lane, steps=(*before, *lane.steps))

    def run_details(self, outcome: Outcome[DrainPlan]) -> Details:
        return Details(guests=tuple(map(migration_row, outcome.premise.migrations)) if outcome.done else ())

    def advice(self, outcome: Outcome[DrainPlan]) -> Iterator[NextStep]:
        """Explain how to end the maintenance. After a failure, name the guests that the run has stopped."""
        premise, stopped = outcome.premise, stop_steps.stopped_guests_advice(outcome.premise, outcome)
        state = f"{self.node} stays in maintenance mode and receives no guests until you run"
        if premise.without_maintenance:
            state = f"HA is not in use, so {self.node} is not in maintenance mode. To bring its guests back, run"
        in_maintenance = f"maintenance/{self.node}" in outcome.acted and f"service/{self.node}" not in outcome.acted
        if outcome.applied or (outcome.incomplete and in_maintenance and not stopped):
            yield pvefleet_step(state, TaskCall("node.undrain", self.node))
        if outcome.applied:
            yield from (remark(f"{rule.label} stays suspended until then") for rule in premise.suspended)
            for medium in premise.media:
                text = f"an ISO image was ejected; to insert it again, run on {self.node}"
                insert = f"qm set {medium.vmid} --{medium.drive} {medium.name},media=cdrom"
                yield native_step(text, insert, node=self.node)
        yield from stopped
        if outcome.failed and outcome.observe and answer(_is_empty(premise), outcome.observe).final:
            command = TaskCall(self.name, self.node, *self.drain_options.flags)
            yield from (pvefleet_step(f"drain the guests that are new on {self.node}", command), suggest(command))


def _is_empty(premise: DrainPlan) -> Check:
    planned = {*premise.going, *premise.by_ha, *(guest.vmid for guest in premise.stops)}
    return partial(unplanned_guests.no_unplanned_guest_stays, node=premise.node, planned=planned)
