"""Decide from the black box what was running on a node that was already offline when the cluster was shut down."""

from __future__ import annotations

from collections.abc import Collection

from pvefleet.core.advice import suggest
from pvefleet.core.errors import Refused
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.observation import ProblemKind
from pvefleet.features.cluster_power.startup_order import ClusterGuest
from pvefleet.features.guest_power import was_running
from pvefleet.features.guests.selector import ALL_GUESTS
from pvefleet.model.cluster import Cluster

_MAX_RECORD_AGE = 3600.0
"""Seconds before the shutdown. The guests of a node that has been offline for longer may have been replaced."""


def running_before(
    cluster: Cluster, nodes: Collection[str], shutdown_at: float
) -> tuple[tuple[ClusterGuest, ...], tuple[str, ...]]:
    """Return the guests that were running on *nodes* and are not now, and the nodes for which that is unknown."""
    if not nodes or not cluster.responding_nodes:
        return (), ()
    inventory, vmids, unknown = cluster.guest_inventory, set[int](), []
    if not inventory.known:
        raise Refused("the guest list could not be read", hint=suggest(TaskCall("cluster.status")))
    for node in cluster.responding_nodes:
        if ProblemKind.TIMED_OUT in (node.black_box.kind, node.task_history.kind):
            raise Refused(f"reading the black box or the task history timed out on {node.name}", hint="try again")
    now = max((machine.clock for machine in cluster.machines.values()), default=0.0)
    owners = {guest.node for guest in inventory.guests}
    for name in (node.name for node in cluster.nodes if node.name in nodes and node.name in owners):
        choice = was_running.choose_guests(cluster, ALL_GUESTS, (name,))
        is_outdated = any(now - age < shutdown_at - _MAX_RECORD_AGE for age in choice.ages.values())
        if choice.unknown or choice.by_onboot or is_outdated:
            unknown.append(name)
        else:
            vmids.update(choice.vmids)
    return tuple(ClusterGuest.of(guest) for guest in inventory.guests if guest.vmid in vmids), tuple(unknown)
