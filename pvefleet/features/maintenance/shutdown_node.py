"""``node.shutdown``: drain a node and power it off. After its next boot, ``node.undrain`` returns its guests."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from typing import ClassVar

from pvefleet.core.advice import NextStep, pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import expected_findings
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.special_hosts import SpecialHosts
from pvefleet.engine.steps import ActionStep, Step
from pvefleet.engine.transfer_watch import migrations_from
from pvefleet.features.guests.steps import guest_state
from pvefleet.features.maintenance import ceph_steps, node_outage, node_steps, stop_steps
from pvefleet.features.maintenance.drain_node import EmptyNode
from pvefleet.features.maintenance.drain_plan import DrainPlan
from pvefleet.model.ceph import health as ceph_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import passes_or_is_obsolete

_POWER_OFF_TIMEOUT = 600.0


@dataclass(frozen=True, slots=True)
class Shutdown(EmptyNode):
    """Drain a node and power it off. The options are those of :class:`.maintenance.reboot_nodes.Reboot`."""

    name = "node.shutdown"
    traits = node_outage.TRAITS
    powers_off: ClassVar[bool] = True

    here: str = ""
    accepted: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        return f"drain and power off {self.node}"

    @property
    def special_hosts(self) -> SpecialHosts:
        return SpecialHosts(switched_off=(self.node,))

    def advice(self, outcome: Outcome[DrainPlan]) -> Iterator[NextStep]:
        if outcome.done and outcome.observe:
            for finding in ceph_health.noout_findings(outcome.observe(ceph_steps.RECOVERY_READS)):
                yield from (remark(finding.message), *finding.advice)
        if outcome.applied:
            text = f"{self.node} stays in maintenance mode; after you power it on, run"
            yield pvefleet_step(text, TaskCall("node.undrain", self.node))
        yield from stop_steps.stopped_guests_advice(outcome.premise, outcome)

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        yield from node_outage.findings(
            cluster, (self.node,), self.drain_options, here=self.here, command=(self.name, self.node)
        )

    def lanes(self, premise: DrainPlan) -> Iterator[Lane]:
        """Yield one lane, which powers the node off once all guests have left."""
        by = f"{self.name} {self.node}"
        noout = ceph_steps.node_noout_step(self.node, premise.through, by=by, accepted=self.accepted)
        emptying: list[Step] = [*node_steps.eject_steps(premise)]
        # A resumed run cannot read that a guest was shut down from a node that is already off.
        or_off = partial(passes_or_is_obsolete, later=partial(node_outage.is_offline, node=self.node))
        for guest in premise.stops:
            *before, stop = stop_steps.stop_steps(guest, premise)
            emptying += [*before, stop.wrap_done(or_off)]
        emptying += node_steps.suspend_steps(premise)
        if not premise.without_maintenance:
            emptying.append(node_steps.maintenance_step(premise))
        emptying += node_steps.migration_steps(premise)
        running = [promise for promise in premise.promises if promise.running]
        verify = guest_state.verification_step(running, id=f"verify/{self.node}")
        yield Lane((*emptying, noout, self._off(premise), *verify))

    def _off(self, premise: DrainPlan) -> ActionStep:
        return ActionStep(
            id=f"off/{self.node}",
            title=f"shut down {self.node}",
            gate=node_outage.outage_gate(premise, self.accepted, (premise.pve_names,)),
            gate_timeout=premise.within,
            gate_transfers=migrations_from(self.node),
            act=(node_outage.power_off(self.node),),
            stops_node=self.node,
            done=(partial(node_outage.is_offline, node=self.node),),
            timeout=_POWER_OFF_TIMEOUT,
            expects=expected_findings.outage(self.node),
        )
