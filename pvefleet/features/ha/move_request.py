"""A request to HA to move a guest: the guests that move with it, those that block it, and the step that sends it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from pvefleet.core.advice import manual_step, pvefleet_step
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.findings.drain import AFFINITY_BLOCKS_MIGRATION, HA_WOULD_MIGRATE_BACK, OTHER_RESOURCES_MIGRATE_TOO
from pvefleet.core.grouping import grouped
from pvefleet.core.stored_names import stored_as
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.consequences import Consequences
from pvefleet.engine.lanes import Lane
from pvefleet.engine.steps import ActionStep, Revert
from pvefleet.engine.targets import Access, resource_targets
from pvefleet.engine.transfer_watch import STALL_SECONDS, Transfers
from pvefleet.facts.guests.transfers import TransferKind
from pvefleet.features.guests.steps import guest_state, pending_imports
from pvefleet.features.guests.steps.diagnosis import migration_diagnosis
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.ha import crm_commands
from pvefleet.features.ha.forced_stop import shutdown_warning
from pvefleet.features.ha.rule_compliance import evaluate_rules
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import resource_id
from pvefleet.model.ha.rule_conflicts import Constraint, kept_together
from pvefleet.model.ha.rule_kinds import RuleKind
from pvefleet.model.ha.state import HaModel
from pvefleet.model.verdict import Verdict

MIGRATE, RELOCATE = "migrate", "relocate"
_GATE_TIMEOUT = 300.0
_RELOCATE_TIMEOUT = 4 * 3600.0
"""Seconds without progress. A relocation includes a start, which can take an hour for a large VM."""
_CHOOSE_ALLOWED_NODE = (
    manual_step("Choose a node that the strict rule allows"),
    pvefleet_step("Show the rules", TaskCall("ha.rules")),
)
"""The fix if a strict rule excludes the target. Such a rule applies even with failback disabled."""


@dataclass(frozen=True, slots=True)
class Premise:
    """The state of the resource on which the plan depends.

    Attributes:
        through: the master node; empty if there is nothing to do.
        along: the resources that a rule keeps together with this one.
        state: the resource's requested state.
        source_pve_name: the name of *source* in the cluster.
        stopped_along: the resources in *along* that HA keeps stopped. None in the journal of an older release, which
            made no promise for *along*.
    """

    sid: str
    source: str
    through: str
    pve_name: str
    along: tuple[str, ...]
    state: str
    source_pve_name: str = field(default="", metadata=stored_as("home"))
    stopped_along: tuple[str, ...] | None = None

    def promises(self, node: str) -> tuple[GuestPromise, ...]:
        """Return the promised state of each guest after the move to *node*."""
        running = {self.sid: self.state == "started"}
        if self.stopped_along is not None:
            running |= {sid: sid not in self.stopped_along for sid in self.along}
        return tuple(GuestPromise.for_resource(sid, running=runs, node=node) for sid, runs in running.items())


@dataclass(frozen=True, slots=True)
class MoveRequest:
    """A request to move one guest to another node. *guest* is its VMID, name or resource ID."""

    verb: str
    guest: str
    node: str

    def moving_sids(self, cluster: Cluster) -> tuple[str, ...]:
        """Return the guest's resource ID, followed by those of the guests that move with it."""
        sid = _resolve_sid(cluster, self.guest)
        return (sid, *_kept_together_with(cluster, sid))

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        """Yield findings for guests that move too or block the move, and if HA would drop or revert the move."""
        yield from crm_commands.idle_crm_findings(cluster)
        sid, *along = self.moving_sids(cluster)
        if along:
            message = f"HA also moves {', '.join(along)}, which a resource affinity rule keeps together with {sid}"
            yield OTHER_RESOURCES_MIGRATE_TOO.finding(sid, message)
        yield from self._rule_findings(cluster, {})
        yield from pending_imports.stale_import_findings(cluster, _places(self.node, (sid, *along)))

    def rejection_reason(self, cluster: Cluster, planned_moves: Mapping[str, str]) -> str:
        """Return why the node is not a suitable target, or an empty string.

        *planned_moves* maps other HA resources to the nodes to which they are going to move.
        """
        if self.node not in cluster.ha.available_nodes.value:
            return f"{self.node} is not available to HA"
        for other in self.moving_sids(cluster):
            if planned_moves.get(other, self.node) != self.node:
                return f"the guest is kept together with {other}, which moves to {planned_moves[other]}"
        return next((finding.message for finding in self._rule_findings(cluster, planned_moves)), "")

    def _rule_findings(self, cluster: Cluster, planned_moves: Mapping[str, str]) -> Iterator[Finding]:
        view = cluster.ha
        sid, *along = self.moving_sids(cluster)
        for rule in _rules_of(cluster, (sid, *along)):
            if rule.kind is RuleKind.RESOURCE_AFFINITY:
                for mover, other in _separated_pairs(cluster, rule, (sid, *along)):
                    service = view.services.get(other)
                    is_on_target = service is not None and self.node in (service.node, service.target)
                    if is_on_target or planned_moves.get(other) == self.node:
                        where = f"{'is on' if is_on_target else 'is moving to'} {self.node}"
                        message = f"HA rule {rule.name} keeps {mover} apart from {other}, which {where}"
                        yield AFFINITY_BLOCKS_MIGRATION.finding(other, message)
            elif reason := _why_ha_moves_it_back(view, rule, sid, self.node):
                forbidden = rule.strict and self.node not in rule.target_nodes(view.nodes)
                fix = _CHOOSE_ALLOWED_NODE if forbidden else ()
                yield HA_WOULD_MIGRATE_BACK.finding(sid, reason, fix=fix, guest=self.guest)

    def premise(self, cluster: Cluster) -> Premise:
        """Record the guest's current node and the node on which the command runs."""
        view = cluster.ha
        sid = _resolve_sid(cluster, self.guest)
        service, resource = view.services.get(sid), view.resources.value.get(sid)
        if service is None or resource is None or view.manager is None:
            raise Refused(
                f"the CRM does not manage {sid}", hint=pvefleet_step("check its HA state", TaskCall("ha.status"))
            )
        if self.node not in view.available_nodes.value:
            state = view.node_states.get(self.node, "unknown")
            raise Refused(f"cannot move {sid} to {self.node}: the node's HA state is {state}")
        through = "" if service.node == self.node else view.manager.master_node or ""
        names = cluster.names
        along, home = _kept_together_with(cluster, sid), names.in_cluster(service.node)
        movers = filter(None, map(view.resources.value.get, (sid, *along)))
        stopped = {mover.sid for mover in movers if mover.state in ("stopped", "disabled")}
        state = "stopped" if sid in stopped else "started"
        stopped_along = tuple(other for other in along if other in stopped)
        return Premise(sid, service.node, through, names.in_cluster(self.node), along, state, home, stopped_along)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield the step that moves the guest; nothing if the guest is already on the target node."""
        if premise.through:
            id_ = f"{self.verb}/{premise.sid}"
            back = self._step(f"{id_}/back", premise, premise.source, premise.source_pve_name or premise.source)
            yield Lane((self._step(id_, premise, self.node, premise.pve_name, Revert.on_undo(back)),))

    def _step(self, id: str, premise: Premise, node: str, pve_name: str, revert: Revert | None = None) -> ActionStep:
        sids, promises = (premise.sid, *premise.along), premise.promises(node)
        effect = "running VMs migrate live, containers restart"
        if self.verb == RELOCATE:
            effect = f"running guests are shut down and restarted ({shutdown_warning(sids)})"
        restarted = [sid for sid in sids if self.verb == RELOCATE or sid.startswith("ct:")]
        return ActionStep(
            id=id,
            title=f"{self.verb} {', '.join(sids)} to {node} through HA: {effect}",
            gate=(
                crm_commands.crm_accepts_commands,
                *(partial(crm_commands.resource_accepts_commands, sid=sid) for sid in sids),
                partial(pending_imports.no_stale_import, places=tuple(_places(node, sids))),
            ),
            gate_timeout=_GATE_TIMEOUT,
            act=(crm_commands.crm_move_command(premise.through, self.verb, premise.sid, pve_name),),
            targets=(*resource_targets(restarted, Access.INTERRUPTS), *resource_targets(sids)),
            consequences=Consequences(migrates=tuple((int(sid.partition(":")[2]), node) for sid in sids)),
            done=(partial(_has_moved, promise=promises[0]),),
            settled=(
                partial(guest_state.guests_as_promised, promises=promises),
                *(partial(_has_moved, promise=companion) for companion in promises[1:]),
            ),
            diagnosis=migration_diagnosis((promise.vmid for promise in promises), node, live=self.verb == MIGRATE),
            timeout=STALL_SECONDS if self.verb == MIGRATE else _RELOCATE_TIMEOUT,
            transfers=Transfers(TransferKind.MIGRATION, vmids=tuple(promise.vmid for promise in promises)),
            revert=revert,
            atomic=True,
        )


def _places(node: str, sids: tuple[str, ...]) -> Iterator[pending_imports.Place]:
    return ((node, int(sid.partition(":")[2])) for sid in sids)


def _has_moved(cluster: Cluster, *, promise: GuestPromise) -> Verdict:
    """Check that HA has the guest on the promised node. If the move has failed, report the guest's state and tasks."""
    verdict = crm_commands.is_resource_on_node(cluster, sid=promise.sid, node=promise.node)
    if not verdict.final:
        return verdict
    return replace(verdict, why=guest_state.guests_as_promised(cluster, promises=(promise,)).why or verdict.why)


def _resolve_sid(cluster: Cluster, guest: str) -> str:
    """Resolve the operator's name for a guest to its resource ID. Raise UsageError if HA does not manage the guest."""
    view = cluster.ha
    if not view.resources.is_read:
        raise Refused("the HA resource configuration could not be read")
    known, named = _sids_by_vmid(cluster), _vmids_by_name(cluster).get(guest, ())
    if len(named) > 1:
        raise UsageError(f"several guests are named {guest}: {', '.join(named)}", hint="specify the VMID instead")
    sid = known.get(named[0] if named and guest not in known else guest, guest)
    resource = view.resources.value.get(sid)
    if resource is None or resource.state == "ignored":
        exists = sid in known.values()
        hint = pvefleet_step("list the HA resources", TaskCall("ha.status"))
        if exists:
            hint = pvefleet_step(
                "migrate the guest without HA", TaskCall("guest.migrate --guests", sid[3:], "--to", "NODE")
            )
        raise UsageError(f"guest {guest} is {'not an HA resource' if resource is None else 'ignored by HA'}", hint=hint)
    return sid


@cached_per_facts
def _sids_by_vmid(cluster: Cluster) -> Mapping[str, str]:
    return {str(vmid): resource_id(kind, vmid) for vmid, (_, kind) in cluster.ha.guests.or_else({}).items()}


@cached_per_facts
def _vmids_by_name(cluster: Cluster) -> Mapping[str, Sequence[str]]:
    listings = cluster.answers(lambda node: node.local_guests).values()
    return grouped((guest.name, str(guest.vmid)) for guests in listings for guest in (*guests.vms, *guests.containers))


@cached_per_facts
def _active_rules(cluster: Cluster) -> tuple[Constraint, ...]:
    """Return the rules and groups that the CRM applies."""
    return tuple(
        evaluation.constraint
        for evaluation in evaluate_rules(cluster.ha)
        if not (evaluation.conflicts or evaluation.constraint.disabled)
    )


@cached_per_facts
def _rule_positions(cluster: Cluster) -> Mapping[str, Sequence[int]]:
    return grouped((sid, position) for position, rule in enumerate(_active_rules(cluster)) for sid in rule.resources)


def _rules_of(cluster: Cluster, sids: Sequence[str]) -> list[Constraint]:
    """Return the active rules and groups that list any of *sids*, in the order of their files."""
    positions = {position for sid in sids for position in _rule_positions(cluster).get(sid, ())}
    return [_active_rules(cluster)[position] for position in sorted(positions)]


@cached_per_facts
def _together(cluster: Cluster) -> Mapping[str, frozenset[str]]:
    return kept_together(_active_rules(cluster))


def _kept_together_with(cluster: Cluster, sid: str) -> tuple[str, ...]:
    return tuple(sorted(other for other in _together(cluster).get(sid, ()) if other != sid))


def _separated_pairs(cluster: Cluster, rule: Constraint, movers: tuple[str, ...]) -> Iterator[tuple[str, str]]:
    """Yield pairs of one of the *movers* and a resource from which *rule* keeps it apart, or a companion of one."""
    mover = next((sid for sid in movers if sid in rule.resources), None)
    if rule.positive is False and mover is not None:
        rivals = (other for listed in rule.resources for other in (listed, *_kept_together_with(cluster, listed)))
        yield from ((mover, other) for other in dict.fromkeys(rivals) if other not in movers)


def _why_ha_moves_it_back(view: HaModel, rule: Constraint, sid: str, node: str) -> str:
    """Return why HA would move the guest away from *node* again; empty if it would not."""
    priorities = {entry.node: entry.priority for entry in rule.nodes}
    allowed = rule.target_nodes(view.nodes)
    if node not in allowed:
        return (
            f"{_label(rule)} restricts {sid} to {', '.join(sorted(allowed))}"
            if rule.strict
            else _failback_reason(view, rule, sid)
        )
    online = {name for name in allowed if name in view.available_nodes.value}
    best = max((priorities.get(name, 0) for name in online), default=0)
    return _failback_reason(view, rule, sid) if priorities.get(node, 0) < best else ""


def _failback_reason(view: HaModel, rule: Constraint, sid: str) -> str:
    resource = view.resources.value.get(sid)
    if rule.failback is False or (resource is not None and resource.failback is False):
        return ""
    return f"{_label(rule)} prefers other nodes for {sid}, and failback is enabled"


def _label(rule: Constraint) -> str:
    return f"HA {'group' if rule.kind is RuleKind.GROUP else 'rule'} {rule.name}"
