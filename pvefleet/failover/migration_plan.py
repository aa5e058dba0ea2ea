"""Guests that leave a node which works, or come home to one: who can go, and by which replication job."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum

from parsers.replication_cfg import ReplicationJob
from parsers.storage_cfg import Storage
from pvefleet.cluster.ha_view import HaView, ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.status import GuestState
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.failover.checks import place_of, sid, storages_of, under_ha
from pvefleet.failover.decision import NotMoved
from pvefleet.failover.from_copy import FromCopy, from_copy
from pvefleet.failover.migration_obstacles import MigratingGuest, cloned_from, obstacles, sent_by_zfs
from pvefleet.failover.placement import TargetNode
from pvefleet.failover.storage_room import free_space, tight
from pvefleet.failover.takeover import takers
from pvefleet.findings.failover import WRITES_NOBODY_ELSE_HAS
from pvefleet.findings.jobs import LAST_COPY_WOULD_GO
from pvefleet.guests.copies import copy_of
from pvefleet.guests.copy_fit import WantedCopy, overwritten, unsendable
from pvefleet.guests.guest_inventory import Guest, guest_inventory
from pvefleet.guests.guest_list import memory_mib, universe
from pvefleet.guests.guest_needs import Needs, needs
from pvefleet.guests.replica_tail import Pool, pool_of
from pvefleet.guests.replication_cover import dataset_of, is_shared, words_of
from pvefleet.guests.replication_jobs import copies_to, view_of_record
from pvefleet.guests.replication_view import JobPlace, ReplicationView
from pvefleet.guests.selector import EVERYBODY, parse, select
from pvefleet.ha.ha_orders import carries_out, takes_orders
from pvefleet.ha.move_order import MIGRATE, MoveOrder
from pvefleet.replication import job_run

_NATIVE = frozenset({"host", "max"})
"""Types of processor that hand a machine all that the node's own can do."""


class MigrationMode(StrEnum):
    """How guests go."""

    MIGRATE = "migrate"
    """Disks that are not there yet are sent whole."""
    SWITCHOVER = "switchover"
    """Only where a replication job leads; its copy is brought up to date first."""
    FAILBACK = "failback"
    """The same, to a node that had them before: its job is off, and its old disks are in the way.

    Where nobody is named, only those go: others are copied to that node as well, and were never at home there.
    """


@dataclass(frozen=True, slots=True)
class Migration:
    """One guest that goes.

    Attributes:
        running: does it run? Then it does so there as well.
        job: the replication job that leads there; empty without one.
        off: is that job disabled?
        begun: when its last run began, in seconds since the epoch.
        within: seconds that the next one may take.
        in_the_way: datasets on the target that keep a migration from it: cloud-init images, which any start makes anew.
        elsewhere: is it replicated, and to other nodes only? Proxmox VE moves it live from its copies only if forced.
        tight: where its disks, once they are full, would not fit on the target, a clause; empty where they do.
        ha: what HA calls it, where HA is told to move it; else empty.
    """

    vmid: int
    type: str
    name: str
    source: str
    target: str
    running: bool
    job: str
    off: bool
    begun: int = field(compare=False)
    within: float = field(compare=False)
    in_the_way: tuple[str, ...] = ()
    elsewhere: bool = False
    tight: str = field(default="", compare=False)
    ha: str = ""


@dataclass(frozen=True, slots=True)
class MigrationPlan:
    """Who goes, who stays, and who goes on from a copy, as their own node does not have their disks; by number.

    Attributes:
        last_writes: what guests wrote last where they would go, and nobody else has: a finding each, accepted or not.
    """

    migrations: tuple[Migration, ...]
    staying: tuple[NotMoved, ...]
    from_copies: tuple[FromCopy, ...] = ()
    last_writes: tuple[Finding, ...] = ()


def migration_plan(
    facts: ClusterFacts,
    selector: str,
    to: str,
    mode: MigrationMode,
    accepted: Collection[str] = (),
    *,
    with_ha: bool = False,
) -> MigrationPlan:
    """Return who can go to the node *to*, or without one to any other; guests that are there already are none of this.

    Args:
        facts: with GUESTS, GUEST_CONFIGS, REPLICATION, HA, ZFS and ROOM.
        accepted: risks that are taken, ``CODE:SUBJECT`` each.
        with_ha: may HA be told to move those that it looks after?
    """
    inventory = guest_inventory(facts)
    if not inventory.known:
        raise Refused("no node gave the list of guests")
    chosen = frozenset(select(parse(selector), universe(facts, inventory)).vmids)
    only_off = mode is MigrationMode.FAILBACK and selector == EVERYBODY
    names = (to,) if to else takers(facts)
    nodes = [destination(facts, name, mode, only_off=only_off, accepted=accepted) for name in names]
    migrations: list[Migration] = []
    staying: list[NotMoved] = []
    from_copies: list[FromCopy] = []
    for guest in heaviest_first(one for one in inventory.guests if one.vmid in chosen and one.node != to):
        if mode is MigrationMode.FAILBACK and not any(guest.vmid in one.jobs for one in nodes):
            continue
        by_ha = with_ha and takes_orders(facts).met and carries_out(facts, sid=sid(guest)).met
        chooses = by_ha and not to
        settled = _by_rules(facts, guest, nodes, migrations) if chooses else settle(guest, nodes, by_ha=by_ha)
        if isinstance(settled, FromCopy):
            from_copies.append(settled)
        elif isinstance(settled, Migration):
            migrations.append(replace(settled, ha=sid(guest)) if by_ha else settled)
        else:
            staying.append(NotMoved(guest.vmid, guest.type, guest.name or "", settled))
    return MigrationPlan(
        tuple(sorted(migrations, key=lambda one: one.vmid)),
        tuple(sorted(staying, key=lambda one: one.vmid)),
        tuple(sorted(from_copies, key=lambda one: one.guest.vmid)),
        tuple(found for node in nodes if to for _, found in sorted(node.last_writes.items())),
    )


def _by_rules(
    facts: ClusterFacts, guest: Guest, nodes: Iterable[Destination], planned: Iterable[Migration]
) -> Migration | FromCopy | str:
    """Settle a guest of HA's on one of the nodes that its rules leave, with those counted in that go already."""
    orders = {one.ha: one.target for one in planned if one.ha}
    others = [one for one in nodes if one.to != guest.node]
    against = [MoveOrder(MIGRATE, sid(guest), one.to).objection(facts, orders) for one in others]
    left = [one for one, why in zip(others, against, strict=True) if not why]
    return against[0] if others and not left else settle(guest, left, by_ha=True)


def heaviest_first(guests: Iterable[Guest]) -> list[Guest]:
    """Return guests in the order in which they are placed: small ones find room that large ones have left."""
    return sorted(guests, key=lambda one: -(memory_mib(one.conf) or 0) if one.conf else 0)


def settle(guest: Guest, nodes: Iterable[Destination], *, by_ha: bool = False) -> Migration | FromCopy | str:
    """Return how a guest goes, to the node that has its copy, else to the one with most room; or why it stays.

    One that goes is counted in: less is left there for the next. *by_ha*: does HA move it?
    """
    others = [one for one in nodes if one.to != guest.node]
    hindrances = [one.hindrance(guest, by_ha=by_ha) for one in others]
    free = [one for one, why in zip(others, hindrances, strict=True) if not why]
    if not free:
        return next(iter(hindrances), "no other node with quorum takes guests")
    best = max(free, key=lambda one: (guest.vmid in one.jobs, one.place.memory if one.place else 0.0))
    best.take(guest)
    if best.view and best.place and _missing_disks(best, guest):
        return from_copy(best.facts, best.view, (_needs(best, guest), guest.node), best.place, best.pools)
    return best.migration(guest)


@dataclass(frozen=True, slots=True)
class Destination:
    """A node that is to take guests, and what is looked at for each.

    Attributes:
        place: None where the node was not read.
        view: the replication jobs; None where nobody gave them.
        jobs: those that lead there, by guest.
        free: bytes that are left on each storage that works there, as far as nobody was counted in.
        models: the processors of the nodes that were read.
        accepted: risks that are taken, ``CODE:SUBJECT`` each.
        last_writes: what nothing but these keeps from going there, by guest.
    """

    facts: ClusterFacts = field(repr=False)
    to: str
    mode: MigrationMode
    storages: Mapping[str, Storage] | None
    ha: HaView
    place: TargetNode | None
    pools: Mapping[str, Pool | None]
    guests: Sequence[Guest]
    view: ReplicationView | None
    jobs: Mapping[int, ReplicationJob]
    free: dict[str, int]
    models: Mapping[str, str]
    accepted: Collection[str]
    last_writes: dict[int, Finding] = field(default_factory=dict)

    def hindrance(self, guest: Guest, *, by_ha: bool = False, live: bool = True) -> str:
        """Return why the guest cannot go there; empty where nothing speaks against it.

        *by_ha*: does HA move it? *live*: does a machine that runs go without a stop?
        """
        return next(_hindrances(self, guest, self.jobs.get(guest.vmid), by_ha=by_ha, live=live), "")

    def take(self, guest: Guest) -> None:
        """Count in a guest that nothing hinders: less is left for the next."""
        assert self.place is not None
        wanted = _needs(self, guest)
        if _missing_disks(self, guest):
            self.place.take(wanted, start=not wanted.template)
        else:
            self.place.take(wanted, start=guest.state is GuestState.RUNNING, source=self.pools.get(guest.node))

    def migration(self, guest: Guest) -> Migration:
        """Return how a guest goes there that nothing hinders."""
        assert self.view is not None
        job = self.jobs.get(guest.vmid)
        place = JobPlace(job.id if job else f"{guest.vmid}-0", guest.node, self.to)
        return Migration(
            vmid=guest.vmid,
            type=guest.type,
            name=guest.name or "",
            source=guest.node,
            target=self.to,
            running=guest.state is GuestState.RUNNING,
            job=job.id if job else "",
            off=bool(job and job.disabled),
            begun=job_run.last_begun(self.view, place)[0],
            within=job_run.patience(self.view, place),
            in_the_way=_images(guest, self.place, self.storages or {}),
            elsewhere=job is None and any(one.guest == guest.vmid for one in self.view.jobs),
            tight=tight(guest, self.storages or {}, self.free, self.to),
        )


def destination(
    facts: ClusterFacts, to: str, mode: MigrationMode, *, only_off: bool = False, accepted: Collection[str] = ()
) -> Destination:
    """Return the node *to* as one that takes guests. *only_off*: of the jobs that lead there, those that are off."""
    view = view_of_record(facts)
    leading = (job for job in view.jobs if copies_to(view, job) == to) if view else ()
    machines = {node.name: node.room.machinery.value for node in facts.seen if node.room}
    return Destination(
        facts=facts,
        to=to,
        mode=mode,
        storages=storages_of(facts),
        ha=ha_view(facts, membership(facts)),
        place=next((place_of(facts, node) for node in facts.seen if node.name == to), None),
        pools={node.name: pool_of(facts, node.name) for node in facts.seen},
        guests=guest_inventory(facts).guests,
        view=view,
        jobs={job.guest: job for job in leading if job.disabled or not only_off},
        free=free_space(facts, to),
        models={name: one.model for name, one in machines.items() if one},
        accepted=accepted,
    )


def _hindrances(
    seen: Destination, guest: Guest, job: ReplicationJob | None, *, by_ha: bool, live: bool
) -> Iterator[str]:
    """Yield why the guest cannot go."""
    there, running = seen.place, guest.state is GuestState.RUNNING
    if there is None:
        yield "the node that is to take it was not read"
    elif guest.conf is None or seen.storages is None:
        yield guest.problem or "its configuration was not read"
    elif seen.view is None:
        yield "the jobs were not read"
    elif missing := _missing_disks(seen, guest):
        yield from _without_disks(seen, guest, there, missing)
    elif guest.state is GuestState.UNKNOWN:
        yield f"{guest.node} was not read"
    else:
        wanted = _needs(seen, guest)
        if not by_ha and under_ha(guest, seen.ha)[0]:
            yield f"it is under HA, which moves it itself: ha-manager migrate {sid(guest)} {there.name}"
        if wanted.lock:
            yield f"it is locked ({wanted.lock})"
        if running and guest.type == "lxc":
            # Nothing but its start on the other node asks for them.
            yield from wanted.devices
        clones = _clones(seen, guest) if wanted.template else ()
        migrating = MigratingGuest(guest.vmid, guest.type, guest.conf, running and live, job.id if job else "", clones)
        yield from obstacles(migrating, seen.storages, there)
        yield from there.unfit(wanted)
        source = seen.pools.get(guest.node)
        if wanted.disks and (there.pool is None or source is None):
            yield f"the pool of {there.name if there.pool is None else guest.node} was not read"
        elif there.pool is not None and source is not None:
            sent = sent_by_zfs(migrating, seen.storages)
            if why := unsendable(sent, (guest.node, source), (there.name, there.pool)):
                yield why
        if crowded := there.crowded(wanted, start=running, source=source):
            yield f"no room on {there.name}: {crowded}"
        if seen.mode is not MigrationMode.MIGRATE and (wanted.disks or wanted.bound) and job is None:
            yield f"no replication job leads to {there.name}"
        if job and job.remove_job:
            yield f"its job {job.id} is being removed"
        if running and live and (unlike := _unlike(seen, guest)):
            yield unlike
        if job:
            yield from _overwritten(seen, guest, job)


def _unlike(seen: Destination, guest: Guest) -> str:
    """Return that a machine which was handed its node's own processor would wake up with another one."""
    cpu = words_of((guest.conf.get("cpu") if guest.conf else None) or "")[0].removeprefix("cputype=")
    here, there = seen.models.get(guest.node, ""), seen.models.get(seen.to, "")
    if guest.type != "qemu" or cpu not in _NATIVE or here == there or not (here and there):
        return ""
    return f"cpu: {cpu}, and {seen.to} has another processor: {there}, not {here}"


def _overwritten(seen: Destination, guest: Guest, job: ReplicationJob) -> Iterator[str]:
    """Yield that a copy to the target would take away what only that has: a migration runs the job that leads there."""
    found = next(overwritten(seen.facts, WantedCopy(job.id, guest.node, seen.to)), None)
    if found is None:
        return
    if found.code == LAST_COPY_WOULD_GO:
        # The guest's last data, maybe: nobody may give that up.
        yield found.message
        return
    message, evidence = f"{seen.to} has writes of guest {guest.vmid} that nobody else has", found.evidence
    one = WRITES_NOBODY_ELSE_HAS.finding(str(guest.vmid), message, evidence or (found.message,), node=seen.to)
    seen.last_writes[guest.vmid] = one
    if f"{one.code}:{one.subject}" not in seen.accepted:
        yield f"{seen.to} has writes of it that nobody else has"


def _needs(seen: Destination, guest: Guest) -> Needs:
    assert guest.conf is not None
    return needs(guest.vmid, guest.type, guest.conf, seen.storages or {})


def _missing_disks(seen: Destination, guest: Guest) -> tuple[str, ...]:
    """Return the disks of the guest that its own node was seen not to have."""
    pool = seen.pools.get(guest.node)
    if pool is None or guest.conf is None or seen.storages is None:
        return ()
    return tuple(disk.dataset for disk in _needs(seen, guest).disks if disk.dataset not in pool.datasets)


def _without_disks(seen: Destination, guest: Guest, there: TargetNode, missing: tuple[str, ...]) -> Iterator[str]:
    """Yield why a guest whose disks are not on its node cannot go on from its copy on the node that is to take it."""
    wanted = _needs(seen, guest)
    if seen.mode is not MigrationMode.SWITCHOVER:
        copies = ((copy_of(wanted.disks, pool).moment or 0, name) for name, pool in seen.pools.items() if pool)
        moment, node = max(copies, default=(0, ""))
        run = f"its copy runs by fab guest.switchover --guests {guest.vmid} --to {node}"
        yield f"{guest.node} does not have {', '.join(missing)}: {run if moment else 'nobody was seen to have a copy'}"
    if under_ha(guest, seen.ha)[0]:
        yield f"it is under HA: ha-manager remove {sid(guest)} first, and add it again afterwards"
    if wanted.lock:
        yield f"it is locked ({wanted.lock})"
    yield from wanted.bound
    yield from there.missing_devices(wanted)
    for key, name in wanted.media:
        storage = (seen.storages or {}).get(name.partition(":")[0])
        if storage is None or not is_shared(storage):
            yield f"{key} holds an ISO of its own node: qm set {guest.vmid} --{key} none,media=cdrom"
    yield from there.unfit(wanted)
    if crowded := there.crowded(wanted, start=not wanted.template):
        yield f"no room on {there.name}: {crowded}"


def _clones(seen: Destination, template: Guest) -> tuple[int, ...]:
    """Return the guests on the same node whose disks stand on those of a template."""
    others = (one for one in seen.guests if one.node == template.node and one.vmid != template.vmid)
    return tuple(one.vmid for one in others if one.conf and template.vmid in cloned_from(one.conf))


def _images(guest: Guest, there: TargetNode | None, storages: Mapping[str, Storage]) -> tuple[str, ...]:
    """Return the guest's cloud-init images that are on the target already; they are never replicated."""
    volumes = [value.partition(",")[0] for _, value in (guest.conf.options if guest.conf else ())]
    image = f":vm-{guest.vmid}-cloudinit"
    images = [dataset_of(one, storages) for one in volumes if one.endswith(image) and one.partition(":")[0] in storages]
    return tuple(name for name in images if there and there.pool and name in there.pool.datasets)
