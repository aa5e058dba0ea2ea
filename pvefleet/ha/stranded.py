"""Analysis of stuck HA resources: those in state ``error``, and those in ``recovery`` without an eligible node."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

from pvefleet.cluster.guest_inventory import Guest
from pvefleet.cluster.ha_status import RuleKind
from pvefleet.cluster.ha_view import HaView, ha_view
from pvefleet.cluster.membership import membership
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.program import PROGRAM
from pvefleet.facts.base import QUORUM
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guest_configs import GUEST_CONFIGS
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.ha import HA
from pvefleet.facts.replication import REPLICATION_CONFIG
from pvefleet.facts.room import ROOM
from pvefleet.guests.fit import Doubt
from pvefleet.guests.guest_list import choose
from pvefleet.guests.node_fit import can_recover, needs_of
from pvefleet.guests.selector import parse
from pvefleet.ha.estimate import estimate
from pvefleet.ha.forecast import Fate
from pvefleet.ha.guest_steps import HaSettings, settings_of
from pvefleet.ha.ha_conflicts import Constraint
from pvefleet.ha.ha_placement import followed
from pvefleet.ha.rule_request import not_an_ha_resource, sid_of
from pvefleet.ha.rule_settings import groups, rules, with_group, with_rules
from pvefleet.ha.rule_steps import RuleChange

READS = frozenset({QUORUM, HA, GUESTS, GUEST_CONFIGS, REPLICATION_CONFIG, ROOM})


class Trouble(StrEnum):
    """The CRM states in which a resource is stuck."""

    ERROR = "error"
    RECOVERY = "recovery"


@dataclass(frozen=True, slots=True)
class Stranded:
    """An HA resource that may need recovery.

    Attributes:
        trouble: the state in which the resource is stuck; None if HA manages it normally.
        state: the state in the manager status; empty if the CRM does not know the resource.
        place: the node on which the CRM expects the guest. It may differ from the node that has its configuration.
        failed: the nodes on which the guest failed to start.
    """

    ha: HaView
    guest: Guest
    settings: HaSettings
    trouble: Trouble | None
    state: str
    place: str
    failed: tuple[str, ...]

    @property
    def sid(self) -> str:
        """The resource ID."""
        return sid_of(self.guest)

    @property
    def shown(self) -> str:
        """The label for the operator: the resource ID and the guest's name."""
        return f"{self.sid} {self.guest.name or ''}".rstrip()

    @property
    def astray(self) -> bool:
        """Whether the guest was moved manually, so that HA still looks for it on its old node."""
        return self.trouble is Trouble.ERROR and self.place != self.guest.node


def stranded(facts: ClusterFacts, text: str) -> Stranded:
    """Return the HA state of the single guest that the selector *text* matches. Requires :data:`READS`."""
    ha = ha_view(facts, membership(facts))
    guests = choose(facts, parse(text)).guests
    if ha.resources is None or ha.manager is None or not guests:
        raise Refused("the HA status or the guest list could not be read")
    if len(guests) > 1:
        numbers = ", ".join(str(match.vmid) for match in guests)
        raise UsageError(f"{text} matches several guests: {numbers}", hint="recover one guest at a time")
    (guest,) = guests
    resource, service = ha.resources.get(sid_of(guest)), ha.services.get(sid_of(guest))
    if resource is None:
        raise not_an_ha_resource(guest.vmid)
    state = service.state if service else ""
    return Stranded(
        ha=ha,
        guest=guest,
        settings=settings_of(resource),
        trouble=Trouble(state) if state in set(Trouble) else None,
        state=state,
        place=service.node if service else guest.node,
        failed=tuple(dict.fromkeys(service.failed_nodes)) if service else (),
    )


@dataclass(frozen=True, slots=True)
class Widening:
    """A relaxation of rules and groups that lets HA recover a guest.

    Attributes:
        target: the node on which HA would then start the guest.
        lacks: a clause that explains why the guest could not run there; empty if nothing blocks it.
        loses: whether the guest would start from a replica and lose its unreplicated data.
    """

    changes: tuple[RuleChange, ...]
    target: str
    lacks: str
    loses: bool


def widening(facts: ClusterFacts, one: Stranded) -> Widening | None:
    """Return the smallest change of rules that lets HA recover the guest, or None if the rules are not the cause.

    A change of a single rule is preferred to a change of all rules together.
    """
    current = estimate(facts, one.ha).outcomes.get(one.sid)
    if current is None or current.fate is not Fate.STUCK:
        return None
    options_per_rule = [tuple(_widened(facts, one.ha, rule)) for rule in _holding(one.ha, one.sid)]
    single = [(change,) for changes in options_per_rule for change in changes]
    relaxations = []
    for changes in (*single, *((tuple(first for first, *_ in options_per_rule),) if len(options_per_rule) > 1 else ())):
        outcome = estimate(facts, _with(facts, one.ha, changes)).outcomes.get(one.sid)
        if outcome and outcome.fate is Fate.RECOVERED:
            blocker, loses_data = _lacks(facts, one.guest, outcome.target)
            relaxations.append(Widening(changes, outcome.target, blocker, loses_data))
    return min(relaxations, key=lambda relaxation: (bool(relaxation.lacks), relaxation.loses), default=None)


def _holding(ha: HaView, sid: str) -> Iterator[Constraint]:
    """Yield the active rules and groups that can exclude the resource from a node."""
    all_rules, _, bound = followed(ha)
    for rule in all_rules:
        if rule.key in bound and (sid in rule.resources or sid in bound[rule.key]):
            is_resource_rule = rule.kind is RuleKind.RESOURCE_AFFINITY
            if (is_resource_rule and rule.positive is False) or (not is_resource_rule and rule.strict):
                yield rule


def _widened(facts: ClusterFacts, ha: HaView, rule: Constraint) -> Iterator[RuleChange]:
    """Yield the possible relaxations of a rule.

    A resource affinity rule is disabled. A node affinity rule or group is made non-strict, after which HA may choose
    any node, or it gets one more node, which suits a guest whose disks exist only there.
    """
    before = (groups if rule.kind is RuleKind.GROUP else rules)(ha)[rule.name]
    unmanaged = tuple(sid for sid in before.guests if sid not in (ha.resources or {}))
    if rule.kind is RuleKind.RESOURCE_AFFINITY:
        yield RuleChange(rule.name, before, before.with_options({"disable": "1"}), unmanaged)
        return
    yield RuleChange(rule.name, before, before.with_options({"strict": "", "restricted": ""}), unmanaged)
    if rule.positive:
        lowest = min((priority for _, priority in before.nodes), default=0)
        names = {node.name: node.pve_name for node in facts.nodes}
        for node in sorted((ha.available or frozenset()).difference(rule.wanted(ha.nodes))):
            nodes = tuple(sorted((*before.nodes, (names.get(node, node), lowest))))
            yield RuleChange(rule.name, before, replace(before, nodes=nodes), unmanaged)


def _with(facts: ClusterFacts, ha: HaView, changes: Sequence[RuleChange]) -> HaView:
    for change in changes:
        if change.before.type == RuleKind.GROUP:
            ha = with_group(facts, ha, change.name, change.after, {})
        else:
            ha = with_rules(facts, ha, {change.name: change.after})
    return ha


def _lacks(facts: ClusterFacts, guest: Guest, target: str) -> tuple[str, bool]:
    """Return why the guest could not run on *target*, and whether it would start from a replica there.

    HA checks neither: it moves the configuration, and a guest that cannot start ends in state ``error`` there.
    """
    requirements = needs_of(facts, guest)
    if isinstance(requirements, Doubt):
        return requirements.why, False
    fit = can_recover(facts, guest, target)
    return ("", bool(requirements.disks)) if fit.may_try else (fit.why, False)


def reasons(facts: ClusterFacts, one: Stranded) -> Iterator[str]:
    """Yield a clause for each cause of the resource's problem that the cluster's state shows."""
    if one.trouble is Trouble.RECOVERY:
        yield f"{one.place} was fenced"
        outcome = estimate(facts, one.ha).outcomes.get(one.sid)
        if outcome and outcome.fate is Fate.STUCK:
            yield f"no recovery node is available: {outcome.why}"
        elif outcome and outcome.fate is Fate.RECOVERED:
            yield f"{outcome.target} is eligible as recovery node; the CRM retries every 10 s"
        return
    if one.astray:
        yield f"the guest's configuration is on {one.guest.node}, but the CRM expects the guest on {one.place}"
    if one.guest.lock:
        unlock = f"{PROGRAM} snapshot.unlock {one.guest.vmid}"
        yield f"the guest is locked ({one.guest.lock}) and cannot start; unlock it: {unlock}"
    if one.failed:
        yield f"the guest failed to start on {', '.join(one.failed)}"
