"""Choose the target node for each guest: the node with the best copy of its disks, as long as it has enough capacity.

Guests are placed in their startup order, so if capacity runs out, the guests that start last stay behind. Guests
that are only assumed to have been running are placed after all others.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache

from parsers.storage_cfg import Storage
from pvefleet.core.findings.failover import (
    BACKUP_IS_NEWER,
    DATA_LOSS_EXCEEDS_RPO,
    DEVICE_OF_FAILED_NODE,
    DISK_TIMES_DIFFER,
    FILE_MISSING_ON_TARGET,
    KEY_NOT_LOADED,
    NO_CAPACITY_AT_NEWEST_REPLICA,
    NO_CAPACITY_FOR_GUEST,
    REPLICA_DATED_AFTER_FAILURE,
    REPLICA_IN_UNAVAILABLE_POOL,
    REPLICA_MODIFIED,
    REPLICA_OF_UNKNOWN_GUEST,
)
from pvefleet.core.formatting import span
from pvefleet.features.failover.decision import Decision, NotMoved, Rejected, Relocated, Risk
from pvefleet.features.failover.prepare_disks import starting_from, zfs_disks_of
from pvefleet.features.guests.needs import LOCKS_OF_DEAD_TASKS, ROLLBACK_LOCK, Needs
from pvefleet.features.guests.placement.fit import Doubt, Fit, Need
from pvefleet.features.guests.placement.node_fit import can_start
from pvefleet.features.guests.placement.target_node import TargetNode
from pvefleet.features.guests.replicas.state import identity_doubt, outdated_config_notes
from pvefleet.features.guests.startup import start_rank
from pvefleet.model.copies.copy import NO_REPLICA, Copy, best_copy
from pvefleet.model.evidence.last_write import LastWriteBounds
from pvefleet.model.replicas.target_only import describe_writes

_MAX_REPLICA_LAG = 900
"""The default interval of a replication job, in seconds. A greater difference between replicas is no accident."""
_STALE_SECONDS = 86400
_EXCLUDED_BY_TO = "--to selects another node"


@dataclass(frozen=True, slots=True)
class PlacementTerms:
    """The inputs for placement: when the guests last wrote, and the seconds that each may lose (None for any).

    The *assumed* guests are started although neither ``onboot`` nor a record says that they were running.
    *known_since* has the time at which each guest certainly existed. *backups* returns a guest's backups, whose listing
    can take minutes. A guest in *old_copies* can start only from that copy.
    """

    end: LastWriteBounds
    max_data_loss: float | None
    starts: Callable[[Needs], bool]
    accepted: Collection[str] = ()
    assumed: Collection[int] = ()
    known_since: Mapping[int, int] = field(default_factory=dict)
    backups: Callable[[int], Iterable[Copy]] = lambda _vmid: ()
    old_copies: Mapping[int, Copy] = field(default_factory=dict)
    storages: Mapping[str, Storage] = field(default_factory=dict)


def place_guests(guests: Sequence[Needs], places: Sequence[TargetNode], terms: PlacementTerms) -> Decision:
    """Return where each guest goes, or why it stays. The capacity of each guest is reserved on its target."""
    in_order = sorted(guests, key=lambda guest: (start_rank(guest.startup.order), guest.vmid))
    doubts: dict[int, list[Doubt]] = defaultdict(list)
    by_priority = sorted(in_order, key=lambda guest: guest.vmid in terms.assumed)
    results = {guest.vmid: _place(guest, places, terms, doubts) for guest in by_priority}
    settled = [results[guest.vmid] for guest in in_order]
    staying = sorted((result for result in settled if isinstance(result, NotMoved)), key=lambda result: result.vmid)
    return Decision(tuple(result for result in settled if isinstance(result, Relocated)), tuple(staying), dict(doubts))


@dataclass(slots=True)
class _Offer:
    place: TargetNode
    copy: Copy
    capacity_problem: str
    fit: Fit
    """The devices, files and keys without which the guest stays off on the node, and what could not be checked."""

    @property
    def rank(self) -> tuple[bool, tuple[int, bool], bool, bool, int]:
        """The lowest rank wins. A newer replica outranks a doubt: a slow source must not cost data."""
        fit = self.fit
        return (
            bool(self.capacity_problem),
            self.copy.rank,
            bool(fit.obstacles),
            bool(fit.doubts),
            self.place.guests,
        )


def _place(
    guest: Needs, places: Sequence[TargetNode], terms: PlacementTerms, doubts: dict[int, list[Doubt]]
) -> Relocated | NotMoved:
    if old_copy := terms.old_copies.get(guest.vmid):
        guest = replace(guest, node_bound=(), disks=zfs_disks_of(old_copy, terms.storages))
    why = _why_unmovable(guest)
    if why:
        return NotMoved(guest.vmid, guest.type, guest.name, why, has_no_replica=why in guest.node_bound)
    needs_rollback = guest.lock == ROLLBACK_LOCK
    should_start = terms.starts(guest) and not needs_rollback
    found, rejected = _offers(guest, places, start=should_start, now=terms.end.gone, only=old_copy)
    offers = [offer for offer in found if offer.place.allowed]
    for place in places:
        if guest.disks and place.pool is None and guest.vmid in place.replicas:
            doubts[guest.vmid].append(Doubt(place.name, "the ZFS replicas"))
    for offer in offers:
        if offer.fit.doubts:
            doubts[guest.vmid] += offer.fit.doubts
    if not offers:
        rejected += [Rejected(offer.place.name, _EXCLUDED_BY_TO) for offer in found]
        why, has_no_replica = "no other node can run the guest", _has_no_replica(guest, places, now=terms.end.gone)
        has_no_replica |= old_copy is not None
        return NotMoved(guest.vmid, guest.type, guest.name, why, tuple(rejected), has_no_replica=has_no_replica)
    best = min(offers, key=lambda offer: offer.rank)
    rejected += [_passed_over(offer, best) for offer in found if offer is not best]
    risks = (
        *_newer_backup_risks(guest, best.copy, terms),
        *_identity_risks(guest, best, found, terms.known_since.get(guest.vmid, 0)),
        *_risks(guest, best, terms),
        *_newer_replica_risks(best, offers),
        *_hidden_replica_risks(guest, places),
    )
    unaccepted = tuple(risk for risk in risks if f"{risk.code}:{guest.vmid}" not in terms.accepted)
    if unaccepted:
        why, code = unaccepted[0].why, unaccepted[0].code
        is_doubtful = code == REPLICA_OF_UNKNOWN_GUEST and best.copy.has_own_writes
        needs_restore = code == BACKUP_IS_NEWER or (is_doubtful and best_copy(terms.backups(guest.vmid)) is not None)
        return NotMoved(guest.vmid, guest.type, guest.name, why, tuple(rejected), unaccepted, needs_restore)
    start = should_start and not best.fit.obstacles
    is_in_place = best.copy.volumes == tuple(disk.dataset for disk in guest.disks)
    best.place.reserve(guest, start=start)
    relocated = Relocated(
        vmid=guest.vmid,
        type=guest.type,
        name=guest.name,
        target=best.place.name,
        moment=best.copy.time,
        lost=_data_loss(best.copy, terms.end),
        disks=tuple(disk.dataset for disk in guest.disks),
        snapshot="",
        back=(),
        start=start,
        order=guest.startup.order,
        pause=guest.startup.up or 0,
        unlock="" if needs_rollback else guest.lock,
        rejected=tuple(rejected),
        risks=risks,
        stale=(
            *(outdated_config_notes(guest, best.place.pool) if best.place.pool and is_in_place else ()),
            *_missing_files(guest, best.place),
        ),
        media=guest.media,
        lost_at_most=_max_data_loss(best.copy, terms.end),
        kept_writes=tuple(f"not rolled back: {line}" for line in _writes(best.place, best.copy.unverified_datasets)),
        needs_rollback=needs_rollback,
        lacks_to_start=should_start and not start,
    )
    return starting_from(relocated, best.copy, stamp=terms.end.gone, storages=terms.storages)


def _newer_backup_risks(guest: Needs, copy: Copy, terms: PlacementTerms) -> Iterator[Risk]:
    """Yield a risk if a backup is the better copy. A replica from the last day does not wait for that listing."""
    if copy.time is None or not (copy.has_own_writes or terms.end.gone - copy.time > _STALE_SECONDS):
        return
    best = best_copy((copy, *terms.backups(guest.vmid)))
    if best and best.time and best is not copy:
        yield Risk(BACKUP_IS_NEWER, f"its backup is {span(best.time - copy.time)} newer than {copy.noun}")


def _has_no_replica(guest: Needs, places: Sequence[TargetNode], *, now: int) -> bool:
    """Check that the guest has local disks, and that no node has or may have a usable replica of them."""
    is_unread = any(place.pool is None and guest.vmid in place.replicas for place in places)
    return bool(guest.disks) and not is_unread and all(place.replica(guest, now=now).problem for place in places)


def _writes(node: TargetNode, datasets: Sequence[str]) -> Iterator[str]:
    for name in datasets:
        if node.pool and (written := node.pool.datasets[name].written):
            yield f"{name} has {describe_writes(written, may_be_harmless=not node.pool.has_changed(name))}"


def _identity_risks(guest: Needs, best: _Offer, offers: Sequence[_Offer], known_since: int) -> Iterator[Risk]:
    """Yield a risk if the chosen replica may belong to an earlier guest with the same VMID."""
    node = best.place
    # Once the guest's jobs have produced a replica, nothing needs the assumption that their target has changed.
    has_own_replica = any(guest.vmid in offer.place.replicas for offer in offers)
    jobs = () if has_own_replica else node.cluster_jobs or ()
    # If replication.cfg was not read, no job is known to be missing. That refuses the whole failover instead.
    is_job_target = node.cluster_jobs is None or guest.vmid in node.replicas
    if why := identity_doubt(
        guest, best.copy, node.name, is_job_target=is_job_target, jobs=jobs, known_since=known_since
    ):
        yield Risk(REPLICA_OF_UNKNOWN_GUEST, why)


def _hidden_replica_risks(guest: Needs, places: Sequence[TargetNode]) -> Iterator[Risk]:
    pools = (place.pool for place in places if place.pool and guest.vmid in place.replicas)
    for pool in pools:
        if unavailable := pool.unavailable(disk.dataset for disk in guest.disks):
            yield Risk(REPLICA_IN_UNAVAILABLE_POOL, f"{pool.node} may have a newer replica: {unavailable.explanation}")


def _why_unmovable(guest: Needs) -> str:
    """Return why the guest cannot run on any other node, or an empty string."""
    if guest.template:
        return "the guest is a template"
    if guest.lock and guest.lock not in LOCKS_OF_DEAD_TASKS and guest.lock != ROLLBACK_LOCK:
        return f"the guest is locked ({guest.lock}) and may be only partially created or destroyed"
    return guest.node_bound[0] if guest.node_bound else ""


def _missing_files(guest: Needs, target: TargetNode) -> Iterator[str]:
    """Yield the files to copy to the target before the guest can start there. Replication does not copy them."""
    for obstacle in can_start(guest, target).obstacles:
        if obstacle.need is Need.FILE:
            yield f"{obstacle.why}; provide the file on {target.name}, or remove the option"


def _offers(
    guest: Needs, places: Sequence[TargetNode], *, start: bool, now: int, only: Copy | None
) -> tuple[list[_Offer], list[Rejected]]:
    offers: list[_Offer] = []
    rejected: list[Rejected] = []
    wanted = [disk.dataset for disk in guest.disks]
    for place in places:
        # Most nodes have no replica of most guests, which is cheap to detect.
        pool = None if guest.vmid in place.replicas or (guest.vmid, place.name) in place.departures else place.pool
        if wanted and pool and guest.vmid not in pool.set_aside and pool.datasets.keys().isdisjoint(wanted):
            if place.allowed:
                rejected.append(_without_replica(place.name))
            continue
        copy = only or place.replica(guest, now=now)
        if only and only.node != place.name:
            copy = NO_REPLICA
        # The start step ejects an ISO image that the node does not have.
        fit = can_start(guest, place).without(Need.MEDIUM)
        required = fit.without(Need.DEVICE, Need.FILE, Need.KEY)
        why = copy.problem or (required.why if required.obstacles else "")
        if why and place.allowed:
            rejected.append(Rejected(place.name, why))
        elif not why:
            crowded = place.capacity_problem(guest, start=start and not fit.obstacles)
            offers.append(_Offer(place, copy, crowded, fit if start else required))
    return offers, rejected


@cache
def _without_replica(node: str) -> Rejected:
    return Rejected(node, NO_REPLICA.problem)


def _passed_over(offer: _Offer, best: _Offer) -> Rejected:
    """Return why a node that could also run the guest was not chosen."""
    newer = (offer.copy.time or 0) - (best.copy.time or 0)
    if not offer.place.allowed:
        why = _EXCLUDED_BY_TO
    elif offer.capacity_problem and not best.capacity_problem:
        why = offer.capacity_problem
    elif newer >= 0 and offer.fit.why:
        why = offer.fit.why
    else:
        why = f"the replica is {-newer} s older" if newer < 0 else "the chosen node is equally suitable"
    return Rejected(offer.place.name, why, max(0, newer))


def _data_loss(copy: Copy, end: LastWriteBounds) -> int | None:
    """Return the seconds of writes that a replica lacks, or None if its timestamp is implausible.

    The result is an upper bound if it is known when the node stopped, and otherwise a lower bound.
    """
    if copy.time is None:
        return 0
    if copy.time > end.gone:
        return None
    return end.gone - copy.time if end.latest == end.gone else max(0, end.alive - (copy.taken_at or copy.time))


def _max_data_loss(copy: Copy, end: LastWriteBounds) -> int | None:
    """Return the seconds lost if the node kept running after it left the cluster; None if that does not apply."""
    if copy.time is None or copy.time > end.gone or end.latest == end.gone:
        return None
    return end.latest - copy.time


def _risks(guest: Needs, best: _Offer, terms: PlacementTerms) -> Iterator[Risk]:
    lost, at_most = _data_loss(best.copy, terms.end), _max_data_loss(best.copy, terms.end)
    if lost is None:
        ahead = (best.copy.time or 0) - terms.end.gone
        known = f"the replica's timestamp is {ahead} s later than the node's failure"
        why = known if terms.end.gone else "the time of the node's failure is unknown"
        yield Risk(REPLICA_DATED_AFTER_FAILURE, f"{why}, so the data loss cannot be calculated")
    elif terms.max_data_loss is not None and (at_most or lost) > terms.max_data_loss:
        more = f" (up to {at_most} s if its node kept running after it left the cluster)" if at_most else ""
        why = f"the guest would lose {lost} s of writes{more}, but the RPO is {terms.max_data_loss:.0f} s"
        yield Risk(DATA_LOSS_EXCEEDS_RPO, why)
    if guest.shared_disks and guest.disks:
        lacks = f"the last {lost} s of writes" if lost else "the writes since the last replication"
        yield Risk(
            DISK_TIMES_DIFFER,
            f"the replicated disks lack {lacks}, but the disks on shared storage "
            f"({', '.join(sorted(guest.shared_disks))}) are current",
        )
    if best.copy.modified_datasets:
        why = f"the replica on {best.place.name} was modified after the last replication"
        yield Risk(REPLICA_MODIFIED, "; ".join((why, *_writes(best.place, best.copy.modified_datasets))))
    if best.capacity_problem:
        yield Risk(NO_CAPACITY_FOR_GUEST, f"not enough capacity on {best.place.name}: {best.capacity_problem}")
    for need, code in (
        (Need.DEVICE, DEVICE_OF_FAILED_NODE),
        (Need.FILE, FILE_MISSING_ON_TARGET),
        (Need.KEY, KEY_NOT_LOADED),
    ):
        if why := next((obstacle.why for obstacle in best.fit.obstacles if obstacle.need is need), ""):
            yield Risk(code, why)


def _newer_replica_risks(best: _Offer, offers: Sequence[_Offer]) -> Iterator[Risk]:
    """Yield a risk if a much newer replica is not used because its node lacks capacity."""
    if len(offers) == 1:
        return
    newest = max(offers, key=lambda offer: offer.copy.time or 0)
    older = (newest.copy.time or 0) - (best.copy.time or 0)
    if older > _MAX_REPLICA_LAG:
        yield Risk(
            NO_CAPACITY_AT_NEWEST_REPLICA,
            f"{newest.place.name} has a replica that is {older} s newer, but not enough capacity: "
            f"{newest.capacity_problem}",
        )
