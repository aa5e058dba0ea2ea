"""``node.undrain``: end a node's maintenance, and bring back the guests that drains have moved or shut down.

The run is done only when every guest is back. Otherwise the drains' journals stay in force for the next undrain.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial

from pvefleet.core.advice import NextStep, remark, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Procedure, Traits
from pvefleet.engine.reports.runs import Details, GuestMove
from pvefleet.engine.steps import Step, VerificationStep, blocked_step
from pvefleet.features.guests.backup.other_site import site_held_for
from pvefleet.features.guests.placement.fit import doubt_findings
from pvefleet.features.guests.placement.transfer_fit import transfer_findings
from pvefleet.features.guests.steps import gates, guest_state, pending_imports
from pvefleet.features.guests.steps.copy_estimate import estimate_promised
from pvefleet.features.guests.steps.downtime import impact_line, migration_impact
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.ha import resource_steps
from pvefleet.features.ha.crm_commands import idle_crm_findings
from pvefleet.features.ha.estimate import estimate_placement
from pvefleet.features.ha.move_request import MIGRATE, MoveRequest
from pvefleet.features.ha.suspended_rules import SuspendedRule, marked_rules
from pvefleet.features.maintenance import ceph_steps, checks, node_steps, rule_steps, stop_steps
from pvefleet.features.maintenance.drain_plan import fails_back
from pvefleet.features.maintenance.guest_verdicts import StoppedGuest
from pvefleet.features.migration import migrate_and_failback
from pvefleet.features.migration.destination import Migration, MigrationMode
from pvefleet.features.migration.migrate_and_failback import Migrate, migration_row
from pvefleet.features.migration.plan import MigrationPlan, migration_plan
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.guests.ownership import unanimous_owners
from pvefleet.model.ha.rules import all_constraints
from pvefleet.model.ha.state import HaModel
from pvefleet.model.verdict import MET, Verdict, failed_permanently


@dataclass(frozen=True, slots=True)
class UndrainPlan:
    """The guests that return to a node. For *migrations* and *going*, see :class:`DrainPlan`.

    Attributes:
        rests: the node is in maintenance mode.
        noout: the nodes through which Ceph's ``noout`` is unset, if an earlier run has left it set.
        by_ha: the guests that HA brings back by itself, each with the node that it is on.
        ordered: the migrations of HA guests that HA does not bring back by itself.
        blocked: the guests that should return but cannot, each with the reason.
        promises: the state of each guest at the end.
        suspended: the HA rules that a drain of the node has suspended.
    """

    node: str
    through: str
    rests: bool
    going: tuple[int, ...]
    starts: tuple[StoppedGuest, ...]
    migrations: tuple[Migration, ...] = field(compare=False)
    pve_names: Mapping[str, str] = field(compare=False)
    noout: tuple[str, ...] = ()
    by_ha: tuple[tuple[int, str], ...] = field(default=(), compare=False)
    ordered: migrate_and_failback.Premise | None = field(default=None, compare=False)
    blocked: tuple[tuple[int, str], ...] = field(default=(), compare=False)
    promises: tuple[GuestPromise, ...] = field(default=(), compare=False)
    suspended: tuple[SuspendedRule, ...] = ()


@dataclass(frozen=True, slots=True)
class _Outlook:
    """How each drained guest returns, or why it does not.

    Attributes:
        plan: the migrations that this run starts or orders.
        by_ha: the guests that HA brings back by itself.
        blocked: the guests that should return but cannot, each with the reason.
        staying: the guests that are meant to stay where they are, each with the reason.
    """

    plan: MigrationPlan
    by_ha: tuple[Guest, ...]
    blocked: Mapping[int, str]
    staying: Mapping[int, str]


@dataclass(frozen=True, slots=True)
class Undrain(Procedure[UndrainPlan]):
    """End a node's maintenance, and bring back what was drained from it.

    Attributes:
        away: guests that a drain has migrated, or that HA has failed to bring back, each with the node that took it.
        stopped: guests that a drain has shut down.
        evacuated: guests that HA has moved away for a drain.
    """

    name = "node.undrain"
    traits = Traits(depends_on=("version",), stops_all=False)

    node: str
    away: tuple[tuple[int, str], ...] = ()
    stopped: tuple[StoppedGuest, ...] = ()
    evacuated: tuple[int, ...] = ()

    @property
    def summary(self) -> str:
        return f"return {self.node} to service and bring back its guests"

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        yield from idle_crm_findings(cluster)
        outlook = self._outlook(cluster)
        sources = {guest.source for guest in outlook.plan.migrations} | {guest.node for guest in outlook.by_ha}
        yield from transfer_findings(cluster, ((source, self.node) for source in sources))
        yield from doubt_findings(outlook.plan.doubts)
        vmids = [guest.vmid for guest in outlook.plan.migrations] + [guest.vmid for guest in outlook.by_ha]
        vmids += (vmid for vmid, owner in unanimous_owners(cluster).or_else({}).items() if owner == self.node)
        yield from pending_imports.stale_import_findings(cluster, ((self.node, vmid) for vmid in vmids))

    def plan_details(self, premise: UndrainPlan | None, cluster: Cluster) -> Details:  # noqa: ARG002
        outlook = self._outlook(cluster)
        rows = [migration_row(migration) for migration in outlook.plan.migrations]
        rows += [
            GuestMove(guest.vmid, guest.known_name, guest.node, self.node, None, 0, True, "", (), how="by HA")
            for guest in outlook.by_ha
        ]
        rows += [
            GuestMove(vmid, cluster.guests_by_vmid[vmid].known_name, "", "", None, None, False, why, ())
            for vmid, why in {**outlook.staying, **outlook.blocked}.items()
        ]
        return Details(guests=tuple(sorted(rows, key=lambda row: row.guest)))

    def premise(self, cluster: Cluster) -> UndrainPlan:
        if not (member := gates.has_quorum(cluster, node=self.node)).met:
            raise Refused(member.why, hint=suggest(TaskCall("cluster.status")))
        inventory, view = cluster.guest_inventory, cluster.ha
        if not inventory.known or not view.resources.is_read:
            raise Refused(
                "the guest list or the HA configuration could not be read", hint=suggest(TaskCall("cluster.status"))
            )
        outlook = self._outlook(cluster)
        going = outlook.plan.migrations
        # A drain that failed midway may have left an HA resource ignored, and the guest may have moved since.
        ignored = {
            resource.vmid for resource in view.resources.value.values() if resource.state == resource_steps.IGNORED
        }
        owned = {guest.vmid for guest in inventory.guests if guest.node == self.node}
        stopped = (guest for guest in self.stopped if not site_held_for(cluster, guest.vmid))
        starts = tuple(guest for guest in stopped if guest.vmid in owned or (guest.ha and guest.vmid in ignored))
        ordered = ",".join(str(migration.vmid) for migration in going if migration.ha)
        pve_names = cluster.names.cluster_names
        return UndrainPlan(
            node=self.node,
            through=resource_steps.ha_manager_node(cluster),
            rests=not checks.in_service(cluster, node=self.node).met,
            going=tuple(migration.vmid for migration in going),
            starts=starts,
            migrations=tuple(migration for migration in going if not migration.ha),
            pve_names=pve_names,
            noout=ceph_steps.leftover_noout_nodes(cluster),
            by_ha=tuple((guest.vmid, guest.node) for guest in outlook.by_ha),
            ordered=Migrate(self.node, ordered).premise(cluster) if ordered else None,
            blocked=tuple(outlook.blocked.items()),
            promises=(
                *(GuestPromise(guest.vmid, guest.type, True, self.node) for guest in outlook.by_ha),
                *(GuestPromise(guest.vmid, guest.type, True) for guest in starts),
                *(GuestPromise(migration.vmid, migration.type, migration.running) for migration in going),
            ),
            suspended=tuple(rule for rule, drained in marked_rules(view) if drained == pve_names[self.node]),
        )

    def lanes(self, premise: UndrainPlan) -> Iterator[Lane]:
        """Yield the lanes that bring the guests back, and then restore the suspended rules and verify the guests."""
        serves = partial(_has_left_maintenance, node=self.node)
        restores: list[Step] = []
        for rule in premise.suspended:
            pve_name = premise.pve_names[self.node]
            restores += rule_steps.restore_steps(
                rule, self.node, pve_name, premise.through, first_gate=(serves,), atomic=True
            )
        yield from node_steps.then_verify(
            self._lanes(premise),
            premise.promises,
            self.node,
            before=restores,
            give_up=(partial(_can_still_return, node=self.node, promises=premise.promises),),
        )

    def impact(self, premise: UndrainPlan, cluster: Cluster) -> tuple[str, ...]:
        started = {guest.vmid for guest in premise.starts}
        migrated = [replace(promise, node=self.node) for promise in premise.promises if promise.vmid not in started]
        return (
            *migration_impact(migrated, estimate_promised(cluster, migrated)),
            *impact_line("started again", premise.starts),
        )

    def advice(self, outcome: Outcome[UndrainPlan]) -> Iterator[NextStep]:
        if outcome.incomplete:
            yield remark(f"some guests may not be back on {self.node}; node.undrain shows what blocks each guest")
            yield suggest(TaskCall("node.undrain", self.node))

    def _lanes(self, premise: UndrainPlan) -> Iterator[Lane]:
        """Yield the end of the maintenance with the starts of HA guests, and a lane for each other guest."""
        node, through = premise.node, premise.through
        first = [node_steps.end_maintenance_step(node, premise.pve_names[node], through)] if premise.rests else []
        first += [stop_steps.start_step(guest, node, through) for guest in premise.starts if guest.ha]
        if first:
            yield Lane(tuple(first))
        for guest in premise.starts:
            if guest.ha is None:
                yield Lane((stop_steps.start_step(guest, node, through),))
        for migration in premise.migrations:
            yield node_steps.migration_lane(migration, premise.pve_names, target_returns=True)
        if premise.ordered:
            yield from Migrate(node, "").lanes(premise.ordered)
        for vmid, why in premise.blocked:
            yield Lane((_blocked_step(vmid, node, why),))
        if premise.noout:
            yield Lane((ceph_steps.unset_noout_step(premise.noout, when_healthy=True),))

    def _outlook(self, cluster: Cluster) -> _Outlook:
        view = cluster.ha
        elsewhere = {guest.vmid: guest for guest in cluster.guests if guest.node != self.node}
        by_ha, staying = self._ha_returns(cluster, view, elsewhere)
        decided = {guest.vmid for guest in by_ha} | staying.keys()
        failed = {int(service.sid.partition(":")[2]) for service in view.services.values() if service.state == "error"}
        blocked = {
            vmid: f"the HA resource is in the error state. To recover it: {PROGRAM} ha.recover {vmid}"
            for vmid in self.evacuated
            if vmid in failed and vmid in elsewhere
        }
        in_service = checks.in_service(cluster, node=self.node).met
        wanted = []
        for vmid, taker in self.away:
            guest = elsewhere.get(vmid)
            if guest is None or vmid in decided or vmid in blocked:
                continue
            order = MoveRequest(MIGRATE, guest.sid, self.node)
            if guest.node != taker:
                staying[vmid] = f"the guest was moved to {guest.node} after the drain"
            elif in_service and guest.sid in view.services and (objection := order.rejection_reason(cluster, {})):
                staying[vmid] = objection
            else:
                wanted.append(str(vmid))
        plan = MigrationPlan((), ())
        if wanted:
            plan = migration_plan(cluster, ",".join(wanted), self.node, MigrationMode.MIGRATE, with_ha=in_service)
        blocked |= {guest.vmid: guest.why for guest in plan.staying}
        failback = TaskCall("guest.failback --to", self.node, "--plan")
        blocked |= {
            copy.guest.vmid: f"the guest's disks are missing on {copy.source}: {failback}"
            for copy in plan.from_replicas
        }
        return _Outlook(plan, by_ha, blocked, staying)

    def _ha_returns(
        self, cluster: Cluster, view: HaModel, elsewhere: Mapping[int, Guest]
    ) -> tuple[tuple[Guest, ...], dict[int, str]]:
        """Return the guests that HA brings back once the maintenance ends, and why HA leaves the others."""
        outcomes = estimate_placement(
            cluster, replace(view, node_states={**view.node_states, self.node: "online"})
        ).outcomes
        returning, staying = [], {}
        failback = fails_back(view)
        suspended = {rule.name for rule, _ in marked_rules(view)}
        unruled = {sid for rule in all_constraints(view) if rule.name in suspended for sid in rule.resources}
        for guest in elsewhere.values():
            service, outcome = view.services.get(guest.sid), outcomes.get(guest.sid)
            if service is None or outcome is None or self.node not in (service.maintenance_node, service.target):
                continue
            if outcome.runs and outcome.target == self.node:
                returning.append(guest)
            elif outcome.runs:
                cause = "its HA rules prefer that node" if guest.sid in failback else "failback is disabled"
                staying[guest.vmid] = f"HA keeps the guest on {outcome.target or guest.node} because {cause}"
                if guest.sid in unruled:
                    staying[guest.vmid] += "; the restored HA rule may still move it or another guest"
        return tuple(returning), staying


def _has_left_maintenance(cluster: Cluster, *, node: str) -> Verdict:
    """Check that maintenance mode is no longer requested. It fails permanently, because no later step disables it."""
    requested = node in cluster.ha.crm_status.value.maintenance_requested
    return failed_permanently(f"{node} is still in maintenance mode") if requested else MET


def _can_still_return(cluster: Cluster, *, node: str, promises: tuple[GuestPromise, ...]) -> Verdict:
    """Check that HA has been asked for what *promises* need. After a refused step it has not, and waiting is futile."""
    resources = cluster.ha.resources.value
    not_requested = any(
        promise.running and promise.sid in resources and resources[promise.sid].state in ("stopped", "disabled")
        for promise in promises
    )
    if _has_left_maintenance(cluster, node=node).met and not not_requested:
        return MET
    verdict = guest_state.guests_as_promised(cluster, promises=promises)
    return verdict if verdict.met else failed_permanently(verdict.why)


def _blocked_step(vmid: int, node: str, why: str) -> VerificationStep:
    """Return a step that fails unless the guest has returned by other means, so that the run does not count as done."""
    is_back = partial(gates.still_owns, node=node, vmids=(vmid,))
    return blocked_step(f"return/{vmid}", f"migrate guest {vmid} back to {node}", why, unless=is_back)
