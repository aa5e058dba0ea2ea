"""Analysis of stuck HA resources: those in state ``error``, and those in ``recovery`` without an eligible node."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace

from pvefleet.core.advice import Fix
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.program import with_program_name
from pvefleet.facts.base import QUORUM
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.room import ROOM
from pvefleet.facts.pve.ha import HA
from pvefleet.features.guests.listing import match_guests
from pvefleet.features.guests.locks.kinds import unlock_advice
from pvefleet.features.guests.placement.fit import Doubt, joined_obstacle, unmet_needs
from pvefleet.features.guests.placement.node_fit import can_recover, needs_of
from pvefleet.features.guests.placement.prerequisites import start_obstacles
from pvefleet.features.guests.selector import parse
from pvefleet.features.ha.estimate import estimate_placement
from pvefleet.features.ha.forecast import OutcomeKind
from pvefleet.features.ha.resource_steps import HaSettings, settings_of
from pvefleet.features.ha.rule_request import not_an_ha_resource
from pvefleet.features.ha.rule_settings import configured_settings, with_settings
from pvefleet.features.ha.rule_steps import RuleChange
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.listing import COPY_READS
from pvefleet.model.guests.guest import Guest
from pvefleet.model.ha.rule_conflicts import Constraint
from pvefleet.model.ha.rule_kinds import RuleKind
from pvefleet.model.ha.rules import resolve_rules
from pvefleet.model.ha.state import HaModel

READS = frozenset({QUORUM, HA, GUESTS, GUEST_CONFIGS, ROOM, *COPY_READS})


@dataclass(frozen=True, slots=True)
class StuckResource:
    """An HA resource that may need recovery.

    Attributes:
        state: the state in the manager status; empty if the CRM does not know the resource.
        crm_node: the node on which the CRM expects the guest. It may differ from the node that has its configuration.
        failed_nodes: the nodes on which the guest failed to start.
    """

    guest: Guest
    settings: HaSettings
    state: str
    crm_node: str
    failed_nodes: tuple[str, ...]

    @property
    def sid(self) -> str:
        """The resource ID."""
        return self.guest.sid

    @property
    def label(self) -> str:
        """The label for the operator: the resource ID and the guest's name."""
        return f"{self.sid} {self.guest.known_name}".rstrip()

    @property
    def is_stuck(self) -> bool:
        """Whether the resource is in a state that HA does not leave by itself."""
        return self.state in ("error", "recovery")

    @property
    def is_misplaced(self) -> bool:
        """Whether the guest was moved manually, so that HA still looks for it on its old node."""
        return self.state == "error" and self.crm_node != self.guest.node


def diagnose_resource(cluster: Cluster, selector: str) -> StuckResource:
    """Return the HA state of the single guest that the selector *selector* matches."""
    ha = cluster.ha
    guests = match_guests(cluster, parse(selector)).guests
    if not ha.resources.is_read or ha.manager is None or not guests:
        raise Refused("the HA status or the guest list could not be read")
    if len(guests) > 1:
        numbers = ", ".join(str(match.vmid) for match in guests)
        raise UsageError(f"{selector} matches several guests: {numbers}", hint="recover one guest at a time")
    (guest,) = guests
    resource, service = ha.resources.value.get(guest.sid), ha.services.get(guest.sid)
    if resource is None:
        raise not_an_ha_resource(guest.vmid)
    return StuckResource(
        guest=guest,
        settings=settings_of(resource),
        state=service.state if service else "",
        crm_node=service.node if service else guest.node,
        failed_nodes=tuple(dict.fromkeys(service.failed_nodes)) if service else (),
    )


@dataclass(frozen=True, slots=True)
class RuleRelaxation:
    """A relaxation of rules and groups that lets HA recover a guest.

    Attributes:
        target: the node on which HA would then start the guest.
        blocker: a clause that explains why the guest could not run there; empty if nothing blocks it.
        loses_data: whether the guest would start from a replica and lose its unreplicated data.
    """

    changes: tuple[RuleChange, ...]
    target: str
    blocker: str
    loses_data: bool


def smallest_relaxation(cluster: Cluster, resource: StuckResource) -> RuleRelaxation | None:
    """Return the smallest change of rules that lets HA recover the guest, or None if the rules are not the cause.

    A change of a single rule is preferred to a change of all rules together.
    """
    current = estimate_placement(cluster, cluster.ha).outcomes.get(resource.sid)
    if current is None or current.kind is not OutcomeKind.STUCK:
        return None
    options_per_rule = [tuple(_relaxations_of(cluster, rule)) for rule in _restricting_rules(cluster.ha, resource.sid)]
    candidates: list[tuple[RuleChange, ...]] = [(change,) for changes in options_per_rule for change in changes]
    if len(options_per_rule) > 1:
        candidates.append(tuple(first for first, *_ in options_per_rule))
    relaxations = []
    for changes in candidates:
        ha = cluster.ha
        for change in changes:
            ha = with_settings(cluster, ha, name=change.name, settings=change.after, group=change.before.is_group)
        outcome = estimate_placement(cluster, ha).outcomes.get(resource.sid)
        if outcome and outcome.kind is OutcomeKind.RECOVERED:
            blocker, loses_data = _blocker_and_data_loss(cluster, resource.guest, outcome.target)
            relaxations.append(RuleRelaxation(changes, outcome.target, blocker, loses_data))
    return min(relaxations, key=lambda relaxation: (bool(relaxation.blocker), relaxation.loses_data), default=None)


def _restricting_rules(ha: HaModel, sid: str) -> Iterator[Constraint]:
    """Yield the active rules and groups that can exclude the resource from a node."""
    all_rules, _, bound = resolve_rules(ha)
    for rule in all_rules:
        if rule.key in bound and (sid in rule.resources or sid in bound[rule.key]):
            is_resource_rule = rule.kind is RuleKind.RESOURCE_AFFINITY
            if (is_resource_rule and rule.positive is False) or (not is_resource_rule and rule.strict):
                yield rule


def _relaxations_of(cluster: Cluster, rule: Constraint) -> Iterator[RuleChange]:
    """Yield the possible relaxations of a rule.

    A resource affinity rule is disabled. A node affinity rule or group is made non-strict, after which HA may choose
    any node, or it gets one more node, which suits a guest whose disks exist only there.
    """
    ha = cluster.ha
    before = configured_settings(ha, group=rule.kind is RuleKind.GROUP)[rule.name]
    unmanaged = tuple(sid for sid in before.guests if sid not in ha.resources.value)
    if rule.kind is RuleKind.RESOURCE_AFFINITY:
        yield RuleChange(rule.name, before, before.with_options({"disable": True}), unmanaged)
        return
    yield RuleChange(rule.name, before, before.with_options({"strict": False, "restricted": False}), unmanaged)
    if rule.positive:
        lowest = min((priority for _, priority in before.nodes), default=0)
        for node in sorted(ha.available_nodes.value.difference(rule.target_nodes(ha.nodes))):
            nodes = tuple(sorted((*before.nodes, (cluster.names.in_cluster(node), lowest))))
            yield RuleChange(rule.name, before, replace(before, nodes=nodes), unmanaged)


def _blocker_and_data_loss(cluster: Cluster, guest: Guest, target: str) -> tuple[str, bool]:
    """Return why the guest could not run on *target*, and whether it would start from a replica there.

    HA checks neither: it moves the configuration, and a guest that cannot start ends in state ``error`` there.
    """
    requirements = needs_of(cluster, guest)
    if isinstance(requirements, Doubt):
        return requirements.why, False
    fit = can_recover(cluster, guest, target)
    return ("", bool(requirements.disks)) if fit.may_try else (fit.why, False)


def repairs_before_start(cluster: Cluster, resource: StuckResource) -> Fix:
    """Return the repairs without which the guest of a resource in error state does not start."""
    unmet = joined_obstacle(start_obstacles(cluster, resource.guest)) if resource.state == "error" else None
    return tuple(step.map(with_program_name) for step in unmet.fix) if unmet else ()


def stuck_reasons(cluster: Cluster, resource: StuckResource) -> Iterator[str]:
    """Yield a clause for each cause of the resource's problem that the cluster's state shows."""
    if resource.state == "recovery":
        yield f"{resource.crm_node} was fenced"
        outcome = estimate_placement(cluster, cluster.ha).outcomes.get(resource.sid)
        if outcome and outcome.kind is OutcomeKind.STUCK:
            yield f"no recovery node is available: {outcome.reason}"
        elif outcome and outcome.kind is OutcomeKind.RECOVERED:
            yield f"{outcome.target} is eligible as recovery node; the CRM retries every 10 s"
        return
    if resource.is_misplaced:
        yield (
            f"the guest's configuration is on {resource.guest.node}, but the CRM expects the guest on "
            f"{resource.crm_node}"
        )
    if resource.guest.known_lock:
        unlock = unlock_advice(cluster, resource.guest).hint
        yield f"the guest is locked ({resource.guest.known_lock}) and cannot start; {unlock}"
    for obstacle in unmet_needs(start_obstacles(cluster, resource.guest)):
        yield obstacle.why
    if resource.failed_nodes:
        yield f"the guest failed to start on {', '.join(resource.failed_nodes)}"
