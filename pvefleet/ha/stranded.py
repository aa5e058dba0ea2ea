"""Guests that HA does no more for: given up (``error``), or without a node that may take them (``recovery``)."""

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
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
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

READS = frozenset(
    {Section.QUORUM, Section.HA, Section.GUESTS, Section.GUEST_CONFIGS, Section.REPLICATION_CONFIG, Section.ROOM}
)


class Trouble(StrEnum):
    """Why HA does no more for a guest, in the manager's words for states."""

    ERROR = "error"
    RECOVERY = "recovery"


@dataclass(frozen=True, slots=True)
class Stranded:
    """A guest in trouble.

    Attributes:
        trouble: None where HA deals with it as usual.
        state: the manager's word; empty where it does not know the guest.
        place: the node where the manager has it, which is not always the one that has its configuration.
        failed: where it did not start.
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
        """What HA calls it."""
        return sid_of(self.guest)

    @property
    def shown(self) -> str:
        """What an operator knows it by."""
        return f"{self.sid} {self.guest.name or ''}".rstrip()

    @property
    def astray(self) -> bool:
        """Has it been moved by hand? HA looks for it where it was."""
        return self.trouble is Trouble.ERROR and self.place != self.guest.node


def stranded(facts: ClusterFacts, text: str) -> Stranded:
    """Return how HA deals with the one guest that is called so; *facts* hold :data:`READS`."""
    ha = ha_view(facts, membership(facts))
    found = choose(facts, parse(text)).guests
    if ha.resources is None or ha.manager is None or not found:
        raise Refused("the HA status or the guest list could not be read")
    if len(found) > 1:
        numbers = ", ".join(str(one.vmid) for one in found)
        raise UsageError(f"{text} matches several guests: {numbers}", hint="recover one guest at a time")
    (guest,) = found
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
    """What the rules and groups would be that let a guest run again.

    Attributes:
        target: the node where HA would start it then.
        lacks: why it would not run there, a clause; empty where nothing speaks against it.
        loses: would it go on from a copy of its disks, without what it has written since?
    """

    changes: tuple[RuleChange, ...]
    target: str
    lacks: str
    loses: bool


def widening(facts: ClusterFacts, one: Stranded) -> Widening | None:
    """Return the least that has to change in the rules; None where they are not what keeps the guest off.

    One rule that is enough alone comes before all of them together.
    """
    now = estimate(facts, one.ha).outcomes.get(one.sid)
    if now is None or now.fate is not Fate.STUCK:
        return None
    held = [tuple(_widened(facts, one.ha, rule)) for rule in _holding(one.ha, one.sid)]
    single = [(change,) for changes in held for change in changes]
    found = []
    for changes in (*single, *((tuple(first for first, *_ in held),) if len(held) > 1 else ())):
        outcome = estimate(facts, _with(facts, one.ha, changes)).outcomes.get(one.sid)
        if outcome and outcome.fate is Fate.RECOVERED:
            lacks, loses = _lacks(facts, one.guest, outcome.target)
            found.append(Widening(changes, outcome.target, lacks, loses))
    return min(found, key=lambda way: (bool(way.lacks), way.loses), default=None)


def _holding(ha: HaView, sid: str) -> Iterator[Constraint]:
    """Yield the rules and groups in force that can keep a guest off a node."""
    every, _, bound = followed(ha)
    for one in every:
        if one.key in bound and (sid in one.resources or sid in bound[one.key]):
            among = one.kind is RuleKind.RESOURCE_AFFINITY
            if (among and one.positive is False) or (not among and one.strict):
                yield one


def _widened(facts: ClusterFacts, ha: HaView, rule: Constraint) -> Iterator[RuleChange]:
    """Yield what a rule could be instead: among guests switched off; about nodes a mere wish, or with one node more.

    HA chooses any node once it may. One node more is for a guest that has its disks there alone.
    """
    before = (groups if rule.kind is RuleKind.GROUP else rules)(ha)[rule.name]
    strange = tuple(sid for sid in before.guests if sid not in (ha.resources or {}))
    if rule.kind is RuleKind.RESOURCE_AFFINITY:
        yield RuleChange(rule.name, before, before.with_options({"disable": "1"}), strange)
        return
    yield RuleChange(rule.name, before, before.with_options({"strict": "", "restricted": ""}), strange)
    if rule.positive:
        least = min((priority for _, priority in before.nodes), default=0)
        names = {node.name: node.pve_name for node in facts.nodes}
        for node in sorted((ha.available or frozenset()).difference(rule.wanted(ha.nodes))):
            nodes = tuple(sorted((*before.nodes, (names.get(node, node), least))))
            yield RuleChange(rule.name, before, replace(before, nodes=nodes), strange)


def _with(facts: ClusterFacts, ha: HaView, changes: Sequence[RuleChange]) -> HaView:
    for one in changes:
        if one.before.type == RuleKind.GROUP:
            ha = with_group(facts, ha, one.name, one.after, {})
        else:
            ha = with_rules(facts, ha, {one.name: one.after})
    return ha


def _lacks(facts: ClusterFacts, guest: Guest, target: str) -> tuple[str, bool]:
    """Return what keeps a guest from running on a node, and whether it would go on from a copy there.

    HA looks at neither: it moves the configuration, and the guest ends in error there.
    """
    wanted = needs_of(facts, guest)
    if isinstance(wanted, Doubt):
        return wanted.why, False
    fit = can_recover(facts, guest, target)
    return ("", bool(wanted.disks)) if fit.may_try else (fit.why, False)


def reasons(facts: ClusterFacts, one: Stranded) -> Iterator[str]:
    """Yield what the cluster itself shows of why the guest is in trouble, a clause each."""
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
