"""Decide what happens to each guest of a failed node: which node it moves to, or why it stays."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from parsers.ha_resources_cfg import HaResource
from parsers.manager_status import ServiceStatus
from pvefleet.core.findings.failover import HA_NOT_RECOVERING
from pvefleet.facts.backup.backups import BACKUPS
from pvefleet.features.failover.decision import Decision, NotMoved, Risk
from pvefleet.features.failover.placement import PlacementTerms, place_guests
from pvefleet.features.failover.starts import (
    DEFAULT_START,
    StartPolicy,
    forecast_states,
    intended_states,
    is_wanted_running,
)
from pvefleet.features.guests.backup.other_site import site_held_for
from pvefleet.features.guests.backup.restore_tests import is_test_guest
from pvefleet.features.guests.listing import selected_vmids
from pvefleet.features.guests.needs import Needs, needs_from_config
from pvefleet.features.guests.placement.target_node import TargetNode, target_node
from pvefleet.features.guests.replicas.guest_age import known_since
from pvefleet.features.guests.replicas.jobs import quorate_view
from pvefleet.features.guests.selector import ALL_GUESTS
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.copy import Copy, best_copy
from pvefleet.model.copies.listing import backup_copy, spare_copies
from pvefleet.model.copies.restore_points import restore_points
from pvefleet.model.evidence.last_write import LastWriteBounds, last_write_bounds
from pvefleet.model.guests.guest import Guest, GuestInventory
from pvefleet.model.guests.owed import departures, held_guests
from pvefleet.model.ha.state import HaModel, ha_model_for_forecast, is_wanted_by_ha
from pvefleet.model.quorum.departure import left_membership_at
from pvefleet.model.quorum.timers import configured_timers, derive_timeouts
from pvefleet.model.replicas.jobs import cluster_time, effective_target

_NOT_RECOVERED = {
    "error": "the HA resource is in the error state, so HA does not recover it",
    "freeze": "the HA resource is frozen until its node is back online",
    "recovery": "HA has not found an eligible node for the guest yet (HA state: recovery)",
}
"""Why HA does not recover a guest, or not yet, by the resource's CRM state."""
_RECOVERED = "the guest is an HA resource, so HA recovers it automatically"
_UNKNOWN_NOTICE = 60.0


@dataclass(frozen=True, slots=True)
class FailoverOptions:
    """The options of a failover.

    Attributes:
        lost: the failed node.
        to: the only node that may receive guests; empty for any node.
        start: which guests are started. The field's default is for old journals; a new run has ``DEFAULT_START``.
        most_lost: the seconds of writes that a guest may lose; None for no limit.
        died: the Unix time at which the node stopped, if it is known. None means when it left the membership, or later.
    """

    lost: str
    to: str = ""
    guests: str = ALL_GUESTS
    start: StartPolicy = StartPolicy.ONBOOT
    most_lost: float | None = None
    died: float | None = None


def decide_failover(
    cluster: Cluster,
    options: FailoverOptions,
    accepted: frozenset[str] = frozenset(),
    *,
    hypothetical: bool = False,
    unavailable: frozenset[str] = frozenset(),
) -> Decision:
    """Return where the failed node's guests go, and why others stay. *accepted* risks are ``CODE:SUBJECT``.

    With *hypothetical*, the node is only assumed to fail right now. The *unavailable* nodes are assumed to be gone too.
    """
    inventory = cluster.guest_inventory
    chosen = None if options.guests == ALL_GUESTS else frozenset(selected_vmids(cluster, options.guests))
    storages = cluster.storages_for_change.or_none
    ha = ha_model_for_forecast(cluster)
    untouchable = _unmovable_guests(cluster, inventory, options.lost)
    movable: list[Needs] = []
    staying: list[NotMoved] = []
    released: dict[int, str] = {}
    ha_memory = 0
    states = forecast_states(cluster, options.lost) if hypothetical else intended_states(cluster, options.lost)
    held = held_guests(cluster)
    assumed: set[int] = set()
    for guest in inventory.guests:
        if guest.node != options.lost or (chosen is not None and guest.vmid not in chosen) or is_test_guest(guest):
            continue
        if guest.conf is None or storages is None:
            why = guest.problem or "the guest's configuration or storage.cfg could not be read"
            staying.append(NotMoved(guest.vmid, guest.type, guest.known_name, why))
            continue
        wanted = needs_from_config(guest.vmid, guest.type, guest.conf, storages)
        may_be_held = guest.vmid in held.value if held.is_read else not hypothetical
        is_wanted = is_wanted_running(options.start, wanted, states.get(guest.vmid), may_be_held=may_be_held)
        if is_wanted and not (wanted.onboot or guest.vmid in states or guest.ha_managed.is_yes):
            assumed.add(guest.vmid)
        wanted = replace(wanted, onboot=is_wanted)
        why, risk = why_left_to_ha(guest, ha)
        if risk and f"{risk.code}:{guest.vmid}" in accepted:
            why, risk = "", None
            released[guest.vmid] = guest.sid
            wanted = replace(wanted, onboot=is_wanted_by_ha(ha.resources.or_else({})[guest.sid]))
        recovered_by_ha = bool(why) and risk is None and ha.resources.is_read
        if recovered_by_ha and is_wanted_by_ha(ha.resources.or_else({})[guest.sid]):
            ha_memory += wanted.memory
        why = untouchable.get(guest.vmid, why)
        if why:
            staying.append(NotMoved(guest.vmid, guest.type, wanted.name, why, risks=(risk,) if risk else ()))
        else:
            movable.append(wanted)
    now = int(cluster_time(cluster))
    end = LastWriteBounds(now, now, now) if hypothetical else _last_write_bounds(cluster, ha, options)
    all_start, none_starts = options.start is StartPolicy.ALL, options.start is StartPolicy.NONE

    def starts(needed: Needs) -> bool:
        return (all_start or (needed.onboot and not none_starts)) and not site_held_for(cluster, needed.vmid)

    ages = {guest.vmid: known_since(cluster, guest) for guest in inventory.guests if guest.node == options.lost}
    backups, old_copies = partial(_backups, cluster, options.lost), _old_copies(cluster, movable, options.lost)
    terms = PlacementTerms(end, options.most_lost, starts, accepted, assumed, ages, backups, old_copies, storages or {})
    targets = tuple(node for node in candidate_nodes(cluster, options) if node.name not in unavailable)
    for place in targets:
        # HA chooses the targets of its own guests and spreads them, so assume an even share for each node.
        place.memory -= ha_memory / len(targets)
    placed = place_guests(movable, targets, terms)
    going = tuple(
        replace(guest, ha=released[guest.vmid]) if guest.vmid in released else guest for guest in placed.going
    )
    not_moved = {guest.vmid: guest for guest in (*staying, *placed.staying)}
    if waiting := {guest.vmid for guest in staying if guest.why == _NOT_RECOVERED["recovery"]}:
        # A release from HA would not help a guest that only a backup can bring back.
        if_released = accepted | {f"{HA_NOT_RECOVERING}:{vmid}" for vmid in waiting}
        other = decide_failover(cluster, options, if_released, hypothetical=hypothetical, unavailable=unavailable)
        not_moved |= {guest.vmid: guest for guest in other.staying if guest.vmid in waiting and guest.has_no_replica}
    return Decision(going, tuple(guest for _, guest in sorted(not_moved.items())), placed.doubts)


def _old_copies(cluster: Cluster, guests: Sequence[Needs], lost: str) -> dict[int, Copy]:
    """Return the best copy of each guest that an earlier rescue has moved, if no replica could stand in for it."""
    moved, found = {vmid for vmid, _ in departures(cluster)}, {}
    for guest in (guest for guest in guests if guest.vmid in moved):
        best = best_copy(copy for copy in spare_copies(cluster, guest.vmid) if copy.node != lost)
        if best and best.attached_as and (guest.node_bound or not best.is_like_replica):
            found[guest.vmid] = best
    return found


def _backups(cluster: Cluster, lost: str, vmid: int) -> list[Copy]:
    points = restore_points(cluster, BACKUPS).by_vmid.get(vmid, ())
    return [backup_copy(point) for point in points if set(point.nodes) - {lost}]


def decide_default_failover(cluster: Cluster, node: str, unavailable: frozenset[str] = frozenset()) -> Decision:
    """Return what ``guest.failover`` without options would do if *node* and the *unavailable* nodes failed now."""
    options = FailoverOptions(node, start=DEFAULT_START)
    return decide_failover(cluster, options, hypothetical=True, unavailable=unavailable)


def last_possible_write(cluster: Cluster, options: FailoverOptions) -> int:
    """Return the latest time at which the failed node's guests may have written, by that node's clock."""
    return _last_write_bounds(cluster, cluster.ha, options).latest


def _last_write_bounds(cluster: Cluster, ha: HaModel, options: FailoverOptions) -> LastWriteBounds:
    missed = left_membership_at(cluster, options.lost) or 0
    # The seconds that the other nodes may have needed to notice the failure. Busy nodes take twice as long.
    record = cluster.corosync_conf
    notice = 2 * derive_timeouts(configured_timers(record.conf)).cut_shows if record else _UNKNOWN_NOTICE
    return last_write_bounds(
        ha, options.lost, missed=missed, now=cluster_time(cluster), died=options.died, notice=notice
    )


def candidate_nodes(cluster: Cluster, options: FailoverOptions) -> tuple[TargetNode, ...]:
    """Return the remaining quorate nodes in hosts.toml order, including those that ``--to`` rules out."""
    # The drill on a saved configuration assumes that every other node is online.
    nodes = cluster.membership.peers if cluster.is_config_only else cluster.quorate_nodes
    found = tuple(target_node(cluster, node.name) for node in nodes if node.name != options.lost)
    view = quorate_view(cluster)
    jobs = [(effective_target(view, job), job) for job in view.jobs] if view else []
    job_ids = frozenset(job.id for job in view.jobs) if view else None
    for place in found:
        place.cluster_jobs, place.departures = job_ids, departures(cluster)
        place.allowed = options.to in ("", place.name)
        place.replication_disabled = frozenset(
            job.guest for target, job in jobs if target == place.name and job.disabled
        )
        place.replicas = frozenset(job.guest for target, job in jobs if target == place.name)
    return found


def _unmovable_guests(cluster: Cluster, inventory: GuestInventory, lost: str) -> Mapping[int, str]:
    """Return, by VMID, why a guest must not be moved under any circumstances."""
    found = {
        vmid: f"the guest is already running on {name}" for vmid, name in inventory.running_unowned if name != lost
    }
    found |= {vmid: f"the guest is running on {' and '.join(names)}" for vmid, names in inventory.running_twice}
    found |= {dispute.vmid: "the nodes disagree on which node owns the guest" for dispute in inventory.owner_disputes}
    view = quorate_view(cluster)
    for job in view.jobs if view else ():
        if job.remove_job:
            how = f"pvesr update {job.id} --delete remove_job"
            found[job.guest] = (
                f"replication job {job.id} is marked for removal, which would delete the replica; cancel the removal: "
                f"{how}"
            )
    return found


def why_left_to_ha(guest: Guest, ha: HaModel) -> tuple[str, Risk | None]:
    """Return why a guest is left to HA and, if HA will not recover it, the risk to accept to move it anyway."""
    if not ha.resources.is_read:
        return "the HA configuration could not be read, so the guest may be an HA resource", None
    resource = ha.resources.value.get(guest.sid)
    disarm = ha.manager.disarm if ha.manager else None
    if resource is None or resource.state == "ignored" or (disarm is not None and disarm.mode == "ignore"):
        return "", None
    if ha.has_active_master and disarm is None:
        why = _why_not_recovered(resource, ha.services.get(guest.sid))
        return (why, Risk(HA_NOT_RECOVERING, why)) if why else (_RECOVERED, None)
    why = f"the guest is an HA resource, but {'HA is disarmed' if disarm else 'no CRM is active'}"
    return why, Risk(HA_NOT_RECOVERING, why)


def _why_not_recovered(resource: HaResource, service: ServiceStatus | None) -> str:
    """Return why an active CRM does not recover a guest, or an empty string if it does."""
    if resource.state == "disabled":
        return "the HA resource is disabled, so HA does not recover it"
    return _NOT_RECOVERED[service.state] if service and service.state in _NOT_RECOVERED else ""
