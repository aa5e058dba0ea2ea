"""Decide what happens to each guest in a drain: live migration, restart migration, shutdown, or why it stays.

HA moves its own guests and chooses their targets, so its scheduling is simulated and the capacity that it needs is
reserved first. The other guests then go to the nodes with the most remaining capacity.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from parsers.ha_resources_cfg import HaResource
from parsers.storage_cfg import Storage
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.failover import MIGRATION_FACTS_UNREAD
from pvefleet.core.program import PROGRAM
from pvefleet.core.storage.types import is_shared
from pvefleet.engine.reports.runs import GuestMove
from pvefleet.features.failover.decision import NotMoved
from pvefleet.features.guests.placement.fit import Doubt, Fit, doubt_findings
from pvefleet.features.guests.steps.gates import eligible_target_nodes
from pvefleet.features.ha.estimate import BASIC, STATIC, estimate_placement, guest_size
from pvefleet.features.ha.forecast import OutcomeKind, PredictedOutcome
from pvefleet.features.ha.resource_steps import STARTED, STOPPED, HaSettings, settings_of
from pvefleet.features.ha.suspended_rules import SuspendedRule, with_suspended
from pvefleet.features.maintenance.options import DrainOptions
from pvefleet.features.maintenance.rule_choice import choose_rules
from pvefleet.features.migration.destination import Destination, Migration
from pvefleet.features.migration.migrate_and_failback import migration_row
from pvefleet.features.migration.plan import largest_first, open_doubts, place_guest
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest, GuestState, resource_id
from pvefleet.model.ha.state import HaModel
from pvefleet.model.quorum.expected_votes import online_nodes
from pvefleet.model.replicas.volumes import first_volume, split_properties

SHUT_DOWN, OFF = "shut down", "off, stays"
_BY_LOAD = "HA may choose another node, depending on the current load"


@dataclass(frozen=True, slots=True)
class StoppedGuest:
    """A guest that is shut down during a drain. *ha* holds its previous HA settings, or None for a non-HA guest."""

    vmid: int
    type: str
    name: str
    ha: HaSettings | None = None

    @property
    def sid(self) -> str:
        """The guest's HA resource ID."""
        return resource_id(self.type, self.vmid)


@dataclass(frozen=True, slots=True)
class Medium:
    """A CD-ROM image that is ejected from a VM's drive because only the VM's own node has it."""

    vmid: int
    drive: str
    name: str


@dataclass(frozen=True, slots=True)
class GuestVerdicts:
    """What happens to each guest of a node that is drained.

    Attributes:
        migrations: the guests that pvefleet migrates.
        by_ha: the guests that HA moves.
        stops: the guests that are shut down because of ``--stop-rest``, each with the reason why it cannot leave.
        media: the images that are ejected first.
        already_stopped: the stopped guests that stay.
        blocked: the guests that can neither leave nor be shut down.
        by_memory: the guests of *blocked* that could leave if the HA scheduler considered memory.
        undecided: the guests for which it is unknown whether they can leave. They are never shut down.
        doubts: the unread sources on which the migration of a guest depends, by guest ID.
        fits: whether a guest fits each other node, with the capacity that the plan leaves. By guest ID and node.
        stoppable: the guests of *blocked* that ``--stop-rest`` would shut down.
        suspended: the HA rules that are suspended first.
        by_suspending: the guests that can leave only because those rules are suspended.
    """

    migrations: list[Migration] = field(default_factory=list)
    by_ha: list[Migration] = field(default_factory=list)
    stops: list[tuple[StoppedGuest, str]] = field(default_factory=list)
    media: list[Medium] = field(default_factory=list)
    already_stopped: list[Guest] = field(default_factory=list)
    blocked: list[NotMoved] = field(default_factory=list)
    by_memory: tuple[int, ...] = ()
    undecided: list[NotMoved] = field(default_factory=list)
    doubts: dict[int, tuple[Doubt, ...]] = field(default_factory=dict)
    fits: dict[int, Mapping[str, Fit]] = field(default_factory=dict)
    stoppable: set[int] = field(default_factory=set)
    suspended: tuple[SuspendedRule, ...] = ()
    by_suspending: frozenset[int] = frozenset()

    @property
    def stuck(self) -> frozenset[int]:
        """The guests that are known to be unable to leave, whether they are shut down or not."""
        return frozenset(guest.vmid for guest in self.blocked) | {guest.vmid for guest, _ in self.stops}

    def unknown_findings(self, node: str) -> Iterator[Finding]:
        """Yield the unread sources that block the drain of *node*, with or without an accept."""
        yield from doubt_findings(self.doubts)
        if self.undecided:
            numbers = ", ".join(str(guest.vmid) for guest in self.undecided)
            message = f"it is unknown whether guest {numbers} can be migrated off {node}: {self.undecided[0].why}"
            yield MIGRATION_FACTS_UNREAD.finding(node, message)

    def rows(self, node: str) -> Iterator[GuestMove]:
        """Yield the plan's row for each guest, sorted by VMID."""
        found = [migration_row(migration) for migration in self.migrations]
        found += [migration_row(migration, by_ha=True) for migration in self.by_ha]
        found += [_staying_row(guest.vmid, guest.name, node, SHUT_DOWN, why) for guest, why in self.stops]
        found += [_staying_row(guest.vmid, guest.known_name, node, OFF, "") for guest in self.already_stopped]
        found += [
            _staying_row(guest.vmid, guest.name, node, "", guest.why) for guest in (*self.blocked, *self.undecided)
        ]
        return iter(sorted(found, key=lambda row: row.guest))


def _staying_row(vmid: int, name: str, node: str, how: str, why: str) -> GuestMove:
    return GuestMove(vmid, name, node, "", None, None, False, why, (), how=how)


def guest_verdicts(
    cluster: Cluster, node: str, options: DrainOptions, relocated: Mapping[int, str] | None = None
) -> GuestVerdicts:
    """Return what happens to each guest of *node*.

    Args:
        relocated: the nodes on which running HA guests will be by then, by guest ID.
    """
    return _verdicts(cluster, node, options, tuple((relocated or {}).items()))


@cached_per_facts  # The findings, the plan and the premise all need the same verdicts.
def _verdicts(
    cluster: Cluster, node: str, options: DrainOptions, relocations: tuple[tuple[int, str], ...]
) -> GuestVerdicts:
    relocated = dict(relocations)
    ha = cluster.ha
    found = _judge_with_rules(cluster, node, options, ha, relocated)
    if found.blocked and ha.files and ha.files.options.scheduling == BASIC:
        static = with_static_scheduler(with_suspended(ha, found.suspended))
        by_memory = _judge(cluster, node, options, static, relocated)
        left = {guest.vmid for guest in (*by_memory.blocked, *by_memory.undecided)}
        found = replace(found, by_memory=tuple(guest.vmid for guest in found.blocked if guest.vmid not in left))
    return found


def _judge_with_rules(
    cluster: Cluster, node: str, options: DrainOptions, ha: HaModel, relocated: Mapping[int, str]
) -> GuestVerdicts:
    """Return the verdicts, with the rules suspended that keep guests from leaving, if *options* allow that."""
    found = _judge(cluster, node, options, ha, relocated)
    if not (options.suspend_rules and found.stuck):
        return found
    rules = choose_rules(cluster, ha, found.stuck, lambda view: _judge(cluster, node, options, view, relocated).stuck)
    if not rules:
        return found
    relaxed = _judge(cluster, node, options, with_suspended(ha, rules), relocated)
    freed = found.stuck - relaxed.stuck - {guest.vmid for guest in relaxed.undecided}
    return replace(relaxed, suspended=rules, by_suspending=freed)


def _judge(
    cluster: Cluster,
    node: str,
    options: DrainOptions,
    ha: HaModel,
    relocated: Mapping[int, str],
    stopped: Mapping[int, str] | None = None,
) -> GuestVerdicts:
    """Return the verdicts. *stopped* holds the HA guests that are shut down before HA moves the others, and why."""
    inventory, storages = cluster.guest_inventory, cluster.storages_for_change
    if not (inventory.known and storages.is_read and ha.resources.is_read and ha.available_nodes.is_read):
        raise Refused(
            f"cannot plan the drain of {node}: the guest list, storage.cfg or the HA status could not be read"
        )
    planner = _GuestPlanner(cluster, node, options, ha, stopped or {})
    verdicts = planner.verdicts
    own = largest_first(guest for guest in inventory.guests if relocated.get(guest.vmid, guest.node) == node)
    moved = [guest for guest in inventory.guests if guest.vmid in relocated]
    for guest in moved:
        planner.shift_memory(guest, relocated[guest.vmid])
    services = {
        guest.sid: replace(ha.services[guest.sid], node=relocated[guest.vmid])
        for guest in moved
        if guest.sid in ha.services
    }
    managed = {guest.vmid: ha.resources.value[guest.sid] for guest in own if guest.sid in ha.resources.value}
    managed = {vmid: resource for vmid, resource in managed.items() if resource.state != "ignored"}
    projected = replace(ha, services={**ha.services, **services})
    outcomes = forecast_drain(cluster, node, projected, {guest.sid for guest in own if guest.vmid in planner.stopped})
    # HA does not consider this plan, so reserve its capacity before placing the other guests.
    for guest in own:
        if guest.vmid in managed and guest.state is not GuestState.STOPPED:
            service = ha.services.get(guest.sid)
            unknown = PredictedOutcome(OutcomeKind.LEFT, node, node, runs=True)
            given_up = service is not None and service.state == "error"
            planner.plan_ha_guest(guest, managed[guest.vmid], None if given_up else outcomes.get(guest.sid, unknown))
    stops = {guest.vmid: why for guest, why in verdicts.stops}
    if stops.keys() != planner.stopped.keys():
        return _judge(cluster, node, options, ha, relocated, stops)
    for guest in own:
        if guest.state is GuestState.STOPPED and not options.include_stopped:
            verdicts.already_stopped.append(guest)
        elif guest.state is GuestState.STOPPED or guest.vmid not in managed:
            planner.plan_guest(guest)
    why = f"the guest is running on {node} without a configuration file"
    verdicts.blocked.extend(NotMoved(vmid, "", "", why) for vmid, at in inventory.running_unowned if at == node)
    verdicts.migrations.sort(key=lambda migration: migration.vmid)
    return verdicts


class _GuestPlanner:
    """Adds the guests of a node to its *verdicts* one at a time, and tracks the capacity of the other nodes."""

    def __init__(
        self, cluster: Cluster, node: str, options: DrainOptions, ha: HaModel, stopped: Mapping[int, str]
    ) -> None:
        self.cluster, self.node, self.options, self.ha, self.stopped = cluster, node, options, ha, stopped
        self.targets = {name: Destination(cluster, name) for name in eligible_target_nodes(cluster) if name != node}
        self.verdicts = GuestVerdicts()

    def shift_memory(self, guest: Guest, node: str) -> None:
        """Count the memory of a running guest against *node* instead of the node that it is on now."""
        for name, change in ((guest.node, 1), (node, -1)):
            if name in self.targets and (place := self.targets[name].place):
                place.memory += change * guest_size(guest).memory

    def plan_ha_guest(self, guest: Guest, resource: HaResource, outcome: PredictedOutcome | None) -> None:
        """Decide on an HA guest and reserve its capacity. *outcome* is None if the resource is in the error state."""
        settings = settings_of(resource)
        if outcome is None or settings.state != STARTED:
            in_error = f"the HA resource is in the error state and cannot be migrated: {PROGRAM} explain HAV-E-0003"
            if outcome is None or self.options.include_stopped:
                why = in_error if outcome is None else "HA is shutting down the guest; wait until it has stopped"
                self.verdicts.blocked.append(NotMoved(guest.vmid, guest.type, guest.known_name, why))
            return
        ejected, media = self._without_media(guest)
        if guest.vmid in self.stopped:
            self._stay(guest, self.stopped[guest.vmid], (), settings)
            return
        # A guest that is already on its way holds the lock of that migration.
        on_its_way = outcome.source != self.node and outcome.target in self.targets
        if not on_its_way and outcome.kind is not OutcomeKind.MOVES:
            self.verdicts.fits[guest.vmid] = self._fits(ejected)
            self._stay(guest, outcome.reason or "HA would not migrate the guest", (), settings)
            return
        fits = self.verdicts.fits[guest.vmid] = {outcome.target: Fit()} if on_its_way else self._fits(ejected)
        fit = fits.get(outcome.target, Fit(doubts=(Doubt(outcome.target, "the cluster membership", essential=True),)))
        if fit.may_try:
            self._send_by_ha(ejected, outcome, fits)
            self.verdicts.media.extend(media)
        elif not fit.obstacles:
            self._stay(guest, fit.why, fit.doubts, settings)
        elif all(other.obstacles for other in fits.values()):
            self._stay(guest, next(iter(fits.values())).why, (), settings)
        else:
            why = f"HA would choose {outcome.target} as the target, which is not possible: {fit.why}"
            self._stay(guest, why, self._scheduling_doubts(), settings)

    def _fits(self, guest: Guest) -> dict[str, Fit]:
        """Check an HA guest against every node. A relocated guest fits the node that it is on now."""
        return {
            name: Fit() if name == guest.node else target.fit(guest, by_ha=True)
            for name, target in sorted(self.targets.items())
        }

    def _send_by_ha(self, guest: Guest, outcome: PredictedOutcome, fits: Mapping[str, Fit]) -> None:
        target = self.targets[outcome.target]
        target.reserve(guest)
        migration = target.migration(guest)
        self.verdicts.by_ha.append(replace(migration, source=self.node, tight=outcome.reason or migration.tight))
        if doubts := open_doubts(fits.values()):
            self.verdicts.doubts[guest.vmid] = doubts

    def plan_guest(self, guest: Guest) -> None:
        """Choose the target for a guest that HA does not move."""
        ejected, media = self._without_media(guest)
        settled = place_guest(ejected, self.targets.values())
        if not isinstance(settled.result, Migration):
            self.verdicts.fits[guest.vmid] = {
                name: target.fit(ejected) for name, target in sorted(self.targets.items())
            }
            self._stay(guest, str(settled.result), settled.doubts or self._unread_members())
            return
        self.verdicts.migrations.append(settled.result)
        self.verdicts.media.extend(media)
        if settled.doubts:
            self.verdicts.doubts[guest.vmid] = settled.doubts

    def _unread_members(self) -> list[Doubt]:
        """Return the cluster members that were not read, and so were not considered as targets."""
        others = sorted(set(online_nodes(self.cluster)) - {self.node})
        return [Doubt(name, "the cluster membership") for name in others if not self.cluster.is_quorate_member(name)]

    def _scheduling_doubts(self) -> list[Doubt]:
        """Return the unread sources without which the node that HA chooses cannot be predicted."""
        by_size = self.ha.files is not None and self.ha.files.options.scheduling != BASIC
        unsized = (name for name, target in self.targets.items() if not (target.place and target.place.machinery))
        return [Doubt(name, "the memory and CPU data for the HA scheduler") for name in unsized if by_size]

    def _stay(self, guest: Guest, why: str, doubts: Sequence[Doubt], settings: HaSettings | None = None) -> None:
        """Note that a guest stays. It is shut down only if that is allowed and it is known to be unable to leave."""
        can_shut_down = guest.state is GuestState.RUNNING and not guest.known_lock
        if doubts:
            self.verdicts.undecided.append(NotMoved(guest.vmid, guest.type, guest.known_name, Fit.of(doubts).why))
        elif self.options.stop_rest and can_shut_down:
            self.verdicts.stops.append((StoppedGuest(guest.vmid, guest.type, guest.known_name, settings), why))
        else:
            self.verdicts.blocked.append(NotMoved(guest.vmid, guest.type, guest.known_name, why))
            if can_shut_down:
                self.verdicts.stoppable.add(guest.vmid)

    def _without_media(self, guest: Guest) -> tuple[Guest, Sequence[Medium]]:
        """Return the guest as it will be after ejecting its local images, if that is allowed, and those images."""
        if not self.options.eject or guest.conf is None or guest.type != "qemu":
            return guest, ()
        is_local = partial(_is_local_medium, storages=self.cluster.storages.value)
        media = [Medium(guest.vmid, key, first_volume(value)) for key, value in guest.conf.options if is_local(value)]
        options = tuple((key, "none,media=cdrom" if is_local(value) else value) for key, value in guest.conf.options)
        return replace(guest, conf=replace(guest.conf, options=options)), media


def _is_local_medium(value: str, *, storages: Mapping[str, Storage]) -> bool:
    name, properties = split_properties(value)
    if properties.get("media") != "cdrom" or name == "none" or "cloudinit" in name:
        return False
    storage = storages.get(name.partition(":")[0])
    return name == "cdrom" or (storage is not None and not is_shared(storage))


def with_static_scheduler(ha: HaModel) -> HaModel:
    """Return the HA view with ``crs: ha=static``, which is also the best approximation of load-based scheduling."""
    assert ha.files is not None
    return replace(ha, files=replace(ha.files, options=replace(ha.files.options, scheduling=STATIC)))


def forecast_drain(
    cluster: Cluster, node: str, ha: HaModel, stopped: Collection[str]
) -> Mapping[str, PredictedOutcome]:
    """Predict what HA does with its guests once *node* is in maintenance and the guests in *stopped* are off."""
    resources = {
        name: replace(resource, state=STOPPED) if name in stopped else resource
        for name, resource in ha.resources.value.items()
    }
    by_load = ha.files is not None and ha.files.options.scheduling not in (BASIC, STATIC)
    view = replace(with_static_scheduler(ha) if by_load else ha, resources=ha.resources.with_value(resources))
    found = dict(estimate_placement(cluster, view, drained=frozenset({node})).outcomes)
    rules_of: dict[str, list[str]] = defaultdict(list)
    for rule in ha.rules.value:
        for name in () if rule.disabled else rule.resources:
            rules_of[name].append(rule.id)
    for name, outcome in found.items():
        if outcome.kind is OutcomeKind.STUCK and (rules := ", ".join(rules_of[name])):
            found[name] = replace(outcome, reason=f"{outcome.reason} (rule {rules})")
        elif outcome.kind is OutcomeKind.MOVES and by_load:
            found[name] = replace(outcome, reason=_BY_LOAD)
    return found
