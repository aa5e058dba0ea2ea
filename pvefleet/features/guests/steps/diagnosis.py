"""The diagnosis of a failed step: the first prerequisite of its native operation that is not met."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING

from pvefleet.core.advice import Fix, remark
from pvefleet.engine.steps import Diagnosis
from pvefleet.features.guests.placement import prerequisites
from pvefleet.features.guests.placement.fit import Obstacle, joined_obstacle
from pvefleet.features.guests.placement.storage_map import SAME_STORAGES, StorageMap
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.replicas.jobs import JobPlace

if TYPE_CHECKING:
    from pvefleet.features.guests.steps.state_deviations import GuestPromise

_Obstacles = Callable[[Cluster, Guest], Iterable[Obstacle]]
_MAX_GUESTS = 5


def guest_diagnosis(vmids: Iterable[int], obstacles: _Obstacles) -> Diagnosis:
    """Return the diagnosis that reports the first of the *obstacles* of each guest."""
    guests = tuple(vmids)
    return Diagnosis(partial(_causes, vmids=frozenset(guests), obstacles=obstacles), guests)


def start_diagnosis(vmids: Iterable[int]) -> Diagnosis:
    """Return the diagnosis of a start."""
    return guest_diagnosis(vmids, prerequisites.start_obstacles)


def migration_diagnosis(
    vmids: Iterable[int], target: str, storage_map: StorageMap = SAME_STORAGES, *, live: bool = True
) -> Diagnosis:
    """Return the diagnosis of a migration."""
    obstacles = partial(prerequisites.migration_obstacles, target=target, storage_map=storage_map, live=live)
    return guest_diagnosis(vmids, obstacles)


def promise_diagnosis(promises: Iterable[GuestPromise]) -> Diagnosis:
    """Return the diagnosis of guests that HA has not moved to their promised nodes, or that are not running."""
    by_vmid = {promise.vmid: promise for promise in promises}

    def obstacles(cluster: Cluster, guest: Guest) -> Iterable[Obstacle]:
        promise = by_vmid[guest.vmid]
        if guest.ha_managed.is_yes and not guest.owner_down and promise.node not in ("", guest.node):
            return prerequisites.migration_obstacles(cluster, guest, promise.node)
        has_not_started = promise.running and guest.state is GuestState.STOPPED
        return prerequisites.start_obstacles(cluster, guest) if has_not_started else ()

    return guest_diagnosis(by_vmid, obstacles)


def evacuation_diagnosis(node: str) -> Diagnosis:
    """Return the diagnosis of the migrations with which HA empties *node*. HA may have chosen any available node."""

    def causes(cluster: Cluster) -> Fix:
        vmids = [guest.vmid for guest in cluster.guests if guest.node == node and guest.ha_managed.is_yes]
        targets = sorted(cluster.ha.available_nodes.or_else(frozenset()) - {node})
        return next(filter(None, (migration_diagnosis(vmids, target).find(cluster) for target in targets)), ())

    return Diagnosis(causes)


def replication_diagnosis(place: JobPlace) -> Diagnosis:
    """Return the diagnosis of a replication run."""
    return guest_diagnosis((place.guest,), lambda cluster, _guest: prerequisites.replication_obstacles(cluster, place))


def _causes(cluster: Cluster, *, vmids: frozenset[int], obstacles: _Obstacles) -> Fix:
    guests = (guest for guest in cluster.guests if guest.vmid in vmids)
    causes = (
        (remark(f"{guest.label}: {obstacle.why}"), *obstacle.fix)
        for guest in guests
        if (obstacle := joined_obstacle(obstacles(cluster, guest)))
    )
    return tuple(step for cause in islice(causes, _MAX_GUESTS) for step in cause)
