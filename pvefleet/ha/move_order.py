"""An order to HA that a guest moves: who goes along, who is in the way, and the step that gives it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial

from pvefleet.cluster.ha_status import RuleKind
from pvefleet.cluster.ha_view import HaView, ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.verdict import Verdict
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.engine.procedure import Lane, Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.drain import GUEST_IN_THE_WAY, GUESTS_GO_ALONG, HA_TAKES_NO_ORDERS, HA_WOULD_MOVE_IT_BACK
from pvefleet.guests import guest_state
from pvefleet.guests.guest_state import GuestPromise
from pvefleet.ha import ha_orders
from pvefleet.ha.forced_stop import shutdown_warning
from pvefleet.ha.ha_conflicts import Constraint, kept_together
from pvefleet.ha.ha_placement import judge

MIGRATE, RELOCATE = "migrate", "relocate"
_PATIENCE = 300.0
_WITHIN = 4 * 3600.0
"""A machine with much memory, or with local disks, takes its time."""
_KINDS = {"qemu": "vm", "lxc": "ct"}


@dataclass(frozen=True, slots=True)
class Premise:
    """What the plan rests on.

    Attributes:
        through: the HA manager's node; empty where nothing is to be done.
        along: guests that are kept together with it.
        state: what HA wants of it.
        home: what the cluster calls *source*.
        stopped_along: the guests of *along* that HA keeps stopped. None in the journal of an older release, which
            made no promise for *along*.
    """

    sid: str
    source: str
    through: str
    pve_name: str
    along: tuple[str, ...]
    state: str
    home: str = ""
    stopped_along: tuple[str, ...] | None = None

    def promises(self, node: str) -> tuple[GuestPromise, ...]:
        """Return the state of each guest once the order has moved it to *node*."""
        running = {self.sid: self.state == "started"}
        if self.stopped_along is not None:
            running |= {sid: sid not in self.stopped_along for sid in self.along}
        return tuple(GuestPromise.for_resource(sid, running=runs, node=node) for sid, runs in running.items())


@dataclass(frozen=True, slots=True)
class MoveOrder:
    """One guest is to go to another node; *guest* is its number, its name, or what HA calls it."""

    verb: str
    guest: str
    node: str

    def movers(self, facts: ClusterFacts) -> tuple[str, ...]:
        """Return what HA calls the guest, and those that go along."""
        view = ha_view(facts, membership(facts))
        sid = _sid(facts, view, self.guest)
        return (sid, *_along(_followed(view), sid))

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield who goes along, who is in the way, and that HA takes no order, or would move the guest back."""
        orders = ha_orders.takes_orders(facts)
        if not orders.met:
            yield HA_TAKES_NO_ORDERS.finding(facts.cluster or "cluster", orders.why)
        sid, *along = self.movers(facts)
        if along:
            message = f"HA also moves {', '.join(along)}, which a resource affinity rule keeps together with {sid}"
            yield GUESTS_GO_ALONG.finding(sid, message)
        yield from self._against_rules(facts, {})

    def objection(self, facts: ClusterFacts, ordered: Mapping[str, str]) -> str:
        """Return why nobody would choose this node for it; *ordered*: where others of HA's guests are to go."""
        if self.node not in (ha_view(facts, membership(facts)).available or ()):
            return f"{self.node} is not available to HA"
        for other in self.movers(facts):
            if ordered.get(other, self.node) != self.node:
                return f"the guest is kept together with {other}, which moves to {ordered[other]}"
        return next((one.message for one in self._against_rules(facts, ordered)), "")

    def _against_rules(self, facts: ClusterFacts, ordered: Mapping[str, str]) -> Iterator[Finding]:
        view = ha_view(facts, membership(facts))
        sid, *along = self.movers(facts)
        for rule in _followed(view):
            if rule.kind is RuleKind.RESOURCE_AFFINITY:
                for mover, other in _rivals(rule, (sid, *along)):
                    service = view.services.get(other)
                    there = service is not None and self.node in (service.node, service.target)
                    if there or ordered.get(other) == self.node:
                        where = f"{'is on' if there else 'is moving to'} {self.node}"
                        message = f"HA rule {rule.name} keeps {mover} apart from {other}, which {where}"
                        yield GUEST_IN_THE_WAY.finding(other, message)
            elif {sid, *along}.intersection(rule.resources) and (why := _returns(view, rule, sid, self.node)):
                yield HA_WOULD_MOVE_IT_BACK.finding(sid, why, guest=self.guest)

    def premise(self, facts: ClusterFacts) -> Premise:
        """Return where the guest is, and who is told."""
        view = ha_view(facts, membership(facts))
        sid = _sid(facts, view, self.guest)
        service, resource = view.services.get(sid), (view.resources or {}).get(sid)
        if service is None or resource is None or view.manager is None:
            raise Refused(f"the CRM does not manage {sid}", hint=f"check its HA state: {PROGRAM} ha.status")
        if self.node not in (view.available or ()):
            state = view.node_states.get(self.node, "unknown")
            raise Refused(f"cannot move {sid} to {self.node}: the node's HA state is {state}")
        through = "" if service.node == self.node else view.manager.master_node or ""
        names = {one.name: one.pve_name for one in facts.nodes}
        stopped = {name for name, other in (view.resources or {}).items() if other.state in ("stopped", "disabled")}
        state = "stopped" if sid in stopped else "started"
        along, home = _along(_followed(view), sid), names.get(service.node, service.node)
        stopped_along = tuple(other for other in along if other in stopped)
        return Premise(sid, service.node, through, names[self.node], along, state, home, stopped_along)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield the one step; none where the guest is there already."""
        if premise.through:
            step = self._step(premise, self.node, premise.pve_name)
            back = self._step(premise, premise.source, premise.home or premise.source)
            yield Lane((replace(step, undo=replace(back, id=f"{step.id}/back")),))

    def _step(self, premise: Premise, node: str, pve_name: str) -> Step:
        sids, promises = (premise.sid, *premise.along), premise.promises(node)
        how = "running VMs migrate live, containers restart"
        if self.verb == RELOCATE:
            how = f"running guests are shut down and restarted ({shutdown_warning(sids)})"
        return Step(
            id=f"{self.verb}/{premise.sid}",
            title=f"{self.verb} {', '.join(sids)} to {node} through HA: {how}",
            reads=guest_state.READS,
            gate=(ha_orders.takes_orders, *(partial(ha_orders.carries_out, sid=sid) for sid in sids)),
            gate_timeout=_PATIENCE,
            act=(ha_orders.move(premise.through, self.verb, premise.sid, pve_name),),
            done=(partial(_has_moved, promise=promises[0]),),
            settled=(
                partial(guest_state.guests_as_promised, promises=promises),
                *(partial(_has_moved, promise=companion) for companion in promises[1:]),
            ),
            timeout=_WITHIN,
            atomic=True,
        )


def _has_moved(facts: ClusterFacts, *, promise: GuestPromise) -> Verdict:
    """Check that HA has the guest on the promised node. If the move has failed, report the guest's state and tasks."""
    verdict = ha_orders.is_on(facts, sid=promise.sid, node=promise.node)
    if not verdict.final:
        return verdict
    return replace(verdict, why=guest_state.guests_as_promised(facts, promises=(promise,)).why or verdict.why)


def _sid(facts: ClusterFacts, view: HaView, guest: str) -> str:
    """Return what HA calls a guest that an operator names; raise UsageError where it is none of HA's."""
    if view.resources is None:
        raise Refused("the HA resource configuration could not be read")
    known = {str(vmid): f"{_KINDS[kind]}:{vmid}" for vmid, (_, kind) in (view.guests or {}).items()}
    lists = [node.guests_here.value for node in facts.responding_nodes if node.guests_here and node.guests_here.value]
    named = [str(one.vmid) for here in lists for one in (*here.vms, *here.containers) if one.name == guest]
    if len(named) > 1:
        raise UsageError(f"several guests are named {guest}: {', '.join(named)}", hint="specify the VMID instead")
    sid = known.get(named[0] if named and guest not in known else guest, guest)
    resource = view.resources.get(sid)
    if resource is None or resource.state == "ignored":
        there = sid in known.values()
        hint = f"list the HA resources: {PROGRAM} ha.status"
        if there:
            hint = f"migrate the guest without HA: {PROGRAM} guest.migrate --guests {sid[3:]} --to NODE"
        raise UsageError(f"guest {guest} is {'not an HA resource' if resource is None else 'ignored by HA'}", hint=hint)
    return sid


def _followed(view: HaView) -> tuple[Constraint, ...]:
    """Return the rules and groups that HA follows."""
    return tuple(one.constraint for one in judge(view) if not (one.conflicts or one.constraint.disabled))


def _along(rules: tuple[Constraint, ...], sid: str) -> tuple[str, ...]:
    together = (one.guests for one in kept_together(rules) if sid in one.guests)
    return tuple(sorted({other for guests in together for other in guests} - {sid}))


def _rivals(rule: Constraint, movers: tuple[str, ...]) -> Iterator[tuple[str, str]]:
    """Yield the guests from which a rule keeps one of the *movers* apart, each behind that one."""
    mover = next((one for one in movers if one in rule.resources), None)
    if rule.positive is False and mover is not None:
        yield from ((mover, other) for other in rule.resources if other not in movers)


def _returns(view: HaView, rule: Constraint, sid: str, node: str) -> str:
    """Return why HA would move the guest away again from the node; empty where it would not."""
    wanted = {one.node: one.priority for one in rule.nodes}
    allowed = rule.wanted(view.nodes)
    if node not in allowed:
        return (
            f"{_label(rule)} restricts {sid} to {', '.join(sorted(allowed))}"
            if rule.strict
            else _prefers(view, rule, sid)
        )
    online = {name for name in allowed if name in (view.available or ())}
    best = max((wanted.get(name, 0) for name in online), default=0)
    return _prefers(view, rule, sid) if wanted.get(node, 0) < best else ""


def _prefers(view: HaView, rule: Constraint, sid: str) -> str:
    resource = (view.resources or {}).get(sid)
    if rule.failback is False or (resource is not None and resource.failback is False):
        return ""
    return f"{_label(rule)} prefers other nodes for {sid}, and failback is enabled"


def _label(rule: Constraint) -> str:
    return f"HA {'group' if rule.kind is RuleKind.GROUP else 'rule'} {rule.name}"
