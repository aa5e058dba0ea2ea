"""What becomes of each guest of a node that is emptied: who goes live, who stops for a moment, who stays, and why.

HA's guests are taken away by HA, which chooses the nodes itself: its rounds are played through, and what it will need
is set aside. Others go where most room is left then.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from parsers.ha_resources_cfg import HaResource
from parsers.storage_cfg import Storage
from pvefleet.cluster.cached_per_facts import cached_per_facts
from pvefleet.cluster.ha_view import HaView, ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.run import GuestMove
from pvefleet.cluster.status import GuestState
from pvefleet.core.errors import Refused
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.failover.checks import sid, storages_of
from pvefleet.failover.decision import NotMoved
from pvefleet.failover.migrate import row_of
from pvefleet.failover.migration_plan import (
    Destination,
    Migration,
    MigrationMode,
    destination,
    heaviest_first,
    settle,
)
from pvefleet.failover.takeover import takers
from pvefleet.guests.guest_inventory import Guest, guest_inventory
from pvefleet.guests.guest_needs import needs
from pvefleet.guests.replication_cover import first_volume, is_shared, words_of
from pvefleet.ha.estimate import BASIC, STATIC, estimate
from pvefleet.ha.forecast import Fate, Outcome
from pvefleet.ha.guest_steps import STARTED, STOPPED, HaSettings, settings_of

SHUT_DOWN, OFF = "shut down", "off, stays"
_BY_LOAD = "or to another one: HA goes by the load of the moment"


@dataclass(frozen=True, slots=True)
class Wish:
    """What an operator allows: that guests which cannot leave are shut down, and that local media are taken out.

    With *all* those go as well that do not run: nothing is to stay.
    """

    stop_rest: bool = False
    eject: bool = False
    all: bool = False


@dataclass(frozen=True, slots=True)
class StoppedGuest:
    """A guest that is shut down for the time; *ha* is what HA was to do with it, None where it is none of HA's."""

    vmid: int
    type: str
    name: str
    ha: HaSettings | None = None


@dataclass(frozen=True, slots=True)
class Medium:
    """What is taken out of a drive of a machine, as its own node alone has it."""

    vmid: int
    drive: str
    name: str


@dataclass(frozen=True, slots=True)
class GuestVerdicts:
    """What becomes of the guests of a node.

    Attributes:
        migrations: those that are migrated.
        by_ha: those that HA takes away.
        stops: those that are shut down, as was allowed, each with why it cannot leave.
        media: what is taken out of drives first.
        off: number and name of those that do not run, and stay.
        stuck: those that can neither leave nor be shut down.
        by_memory: those of *stuck* that could leave if HA went by memory.
        memory: bytes that HA moves.
    """

    migrations: tuple[Migration, ...]
    by_ha: tuple[Migration, ...]
    stops: tuple[tuple[StoppedGuest, str], ...]
    media: tuple[Medium, ...]
    off: tuple[tuple[int, str], ...]
    stuck: tuple[NotMoved, ...]
    by_memory: tuple[int, ...] = ()
    memory: int = 0

    def rows(self, node: str) -> Iterator[GuestMove]:
        """Yield a row for each guest, by number, as a plan shows it."""
        found = [row_of(one) for one in self.migrations]
        found += [replace(row_of(one), how=f"{row_of(one).how}, by HA") for one in self.by_ha]
        found += [_kept(one.vmid, one.name, node, SHUT_DOWN, why) for one, why in self.stops]
        found += [_kept(vmid, name, node, OFF, "") for vmid, name in self.off]
        found += [_kept(one.vmid, one.name, node, "", one.why) for one in self.stuck]
        return iter(sorted(found, key=lambda row: row.guest))


def _kept(vmid: int, name: str, node: str, how: str, why: str) -> GuestMove:
    return GuestMove(vmid, name, node, "", None, None, False, why, (), how=how)


def guest_verdicts(facts: ClusterFacts, node: str, wish: Wish) -> GuestVerdicts:
    """Return what becomes of each guest of *node*.

    The facts are to hold GUESTS, GUEST_CONFIGS, REPLICATION, HA, ZFS and ROOM.
    """
    known = _known(facts)
    if (node, wish) not in known:
        ha = ha_view(facts, membership(facts))
        found = _judge(facts, node, wish, ha)
        if found.stuck and ha.files and ha.files.options.scheduling == BASIC:
            left = {one.vmid for one in _judge(facts, node, wish, _by_memory(ha)).stuck}
            found = replace(found, by_memory=tuple(one.vmid for one in found.stuck if one.vmid not in left))
        known[node, wish] = found
    return known[node, wish]


@cached_per_facts
def _known(_facts: ClusterFacts) -> dict[tuple[str, Wish], GuestVerdicts]:
    """Return the verdicts that were made of these facts: findings, plan and premise ask for the same ones."""
    return {}


def _by_memory(ha: HaView) -> HaView:
    """Return HA as it would be with ``crs: ha=static``. That is also the nearest to what it does by load."""
    assert ha.files is not None
    return replace(ha, files=replace(ha.files, options=replace(ha.files.options, scheduling=STATIC)))


def _judge(
    facts: ClusterFacts, node: str, wish: Wish, ha: HaView, stopped: Mapping[int, str] | None = None
) -> GuestVerdicts:
    """Return the verdicts; *stopped* are HA's guests that are shut down before it moves the others, each with why."""
    inventory, storages = guest_inventory(facts), storages_of(facts)
    if not inventory.known or storages is None or ha.resources is None:
        raise Refused(f"the guests of {node}, their storages or their HA settings were not read")
    there = {name: destination(facts, name, MigrationMode.MIGRATE) for name in takers(facts) if name != node}
    sorter = _Sorter(node, wish, storages, there, stopped or {})
    own = heaviest_first(guest for guest in inventory.guests if guest.node == node)
    managed = {guest.vmid: ha.resources[sid(guest)] for guest in own if sid(guest) in ha.resources}
    managed = {vmid: resource for vmid, resource in managed.items() if resource.state != "ignored"}
    running = [guest for guest in own if guest.state is not GuestState.STOPPED]
    outcomes = _forecast(facts, node, ha, [sid(guest) for guest in own if guest.vmid in sorter.stopped])
    # HA asks nobody: what it takes is set aside before others are placed.
    for guest in running:
        if guest.vmid in managed:
            service = ha.services.get(sid(guest))
            unknown = Outcome(Fate.LEFT, node, node, runs=True)
            given_up = service is not None and service.state == "error"
            sorter.sort_managed(guest, managed[guest.vmid], None if given_up else outcomes.get(sid(guest), unknown))
    stops = {one.vmid: why for one, why in sorter.stops}
    if stops.keys() != sorter.stopped.keys():
        return _judge(facts, node, wish, ha, stops)
    for guest in own if wish.all else running:
        if guest.vmid not in managed or guest.state is GuestState.STOPPED:
            sorter.sort(guest)
    off = () if wish.all else tuple((one.vmid, one.name or "") for one in own if one.state is GuestState.STOPPED)
    ghosts = [
        NotMoved(vmid, "", "", "it runs without a configuration here") for vmid, at in inventory.ghosts if at == node
    ]
    return GuestVerdicts(
        migrations=tuple(sorted(sorter.migrations, key=lambda one: one.vmid)),
        by_ha=tuple(sorter.by_ha),
        stops=tuple(sorter.stops),
        media=tuple(sorter.media),
        off=off,
        stuck=(*sorter.stuck, *ghosts),
        memory=sorter.memory,
    )


def _forecast(facts: ClusterFacts, node: str, ha: HaView, stopped: Collection[str]) -> Mapping[str, Outcome]:
    """Return what HA does with its guests once *node* is in maintenance, and these are shut down."""
    resources = {
        name: replace(one, state=STOPPED) if name in stopped else one for name, one in (ha.resources or {}).items()
    }
    by_load = ha.files is not None and ha.files.options.scheduling not in (BASIC, STATIC)
    view = replace(_by_memory(ha) if by_load else ha, resources=resources)
    found = dict(estimate(facts, view, drained=frozenset({node})).outcomes)
    for name, one in found.items():
        rules = ", ".join(rule.id for rule in ha.rules or () if name in rule.resources and not rule.disabled)
        if one.fate is Fate.STUCK and rules:
            found[name] = replace(one, why=f"{one.why} (rule {rules})")
        elif one.fate is Fate.MOVES and by_load:
            found[name] = replace(one, why=_BY_LOAD)
    return found


@dataclass
class _Sorter:
    """Takes the guests of a node one after another, and remembers what is left on the other nodes."""

    node: str
    wish: Wish
    storages: Mapping[str, Storage]
    there: Mapping[str, Destination]
    stopped: Mapping[int, str]
    migrations: list[Migration] = field(default_factory=list)
    by_ha: list[Migration] = field(default_factory=list)
    stops: list[tuple[StoppedGuest, str]] = field(default_factory=list)
    media: list[Medium] = field(default_factory=list)
    stuck: list[NotMoved] = field(default_factory=list)
    memory: int = 0

    def sort_managed(self, guest: Guest, resource: HaResource, outcome: Outcome | None) -> None:
        """Say what becomes of a guest of HA's, and set aside what it will need. None: HA has given it up."""
        settings = settings_of(resource)
        if outcome is None or settings.state != STARTED:
            why = "HA has given it up, and takes no order for it: fab explain HAV-E-0003" if outcome is None else ""
            if why or self.wish.all:
                why = why or "HA is shutting it down: wait for that"
                self.stuck.append(NotMoved(guest.vmid, guest.type, guest.name or "", why))
            return
        whole, media = self._without_media(guest)
        why = self.stopped.get(guest.vmid) or self._kept_from(whole, outcome)
        if why:
            self._stay(guest, why, settings)
            return
        target = self.there[outcome.target]
        target.take(whole)
        migration = target.migration(whole)
        self.by_ha.append(replace(migration, tight=outcome.why or migration.tight))
        self.media += media
        self.memory += needs(guest.vmid, guest.type, guest.conf, self.storages).memory if guest.conf else 0

    def _kept_from(self, guest: Guest, outcome: Outcome) -> str:
        """Return why a guest does not get to the node that HA chooses for it, which looks at little of that."""
        if outcome.source != self.node and outcome.target in self.there:
            # It is on its way already, and has the lock of that migration.
            return ""
        if outcome.fate is not Fate.MOVES:
            return outcome.why or "HA leaves it where it is"
        hindrances = {name: one.hindrance(guest, by_ha=True) for name, one in sorted(self.there.items())}
        if hindrances and all(hindrances.values()):
            return next(iter(hindrances.values()))
        why = hindrances.get(outcome.target, "it was not read")
        return f"HA would take it to {outcome.target}: {why}" if why else ""

    def sort(self, guest: Guest) -> None:
        """Say where a guest goes that HA does not move."""
        whole, media = self._without_media(guest)
        settled = settle(whole, self.there.values())
        if isinstance(settled, Migration):
            self.migrations.append(settled)
            self.media += media
        else:
            self._stay(guest, str(settled))

    def _stay(self, guest: Guest, why: str, settings: HaSettings | None = None) -> None:
        """Note that a guest cannot leave; it is shut down where that is allowed, and nobody works on it."""
        if self.wish.stop_rest and guest.state is GuestState.RUNNING and not guest.lock:
            self.stops.append((StoppedGuest(guest.vmid, guest.type, guest.name or "", settings), why))
        else:
            self.stuck.append(NotMoved(guest.vmid, guest.type, guest.name or "", why))

    def _without_media(self, guest: Guest) -> tuple[Guest, Sequence[Medium]]:
        """Return the guest as it is once its local media are out, where that is allowed, and those."""
        if not self.wish.eject or guest.conf is None or guest.type != "qemu":
            return guest, ()
        is_local = partial(_is_local_medium, storages=self.storages)
        media = [Medium(guest.vmid, key, first_volume(value)) for key, value in guest.conf.options if is_local(value)]
        options = tuple((key, "none,media=cdrom" if is_local(value) else value) for key, value in guest.conf.options)
        return replace(guest, conf=replace(guest.conf, options=options)), media


def _is_local_medium(value: str, *, storages: Mapping[str, Storage]) -> bool:
    name, words = words_of(value)
    if words.get("media") != "cdrom" or name == "none" or "cloudinit" in name:
        return False
    storage = storages.get(name.partition(":")[0])
    return name == "cdrom" or (storage is not None and not is_shared(storage))
