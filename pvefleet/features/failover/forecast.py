"""What a failover would do with the guests of a node that has not failed yet, for ``ha.what-if`` and the drills."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from pvefleet.core.program import PROGRAM
from pvefleet.features.failover.decide import decide_default_failover
from pvefleet.features.failover.decision import Relocated
from pvefleet.features.guests.placement.fit import Doubt, Need
from pvefleet.features.guests.placement.node_fit import can_start, needs_of
from pvefleet.features.guests.placement.target_node import target_node
from pvefleet.features.ha.manual_moves import ManualMove
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest


def forecast_failover(cluster: Cluster, node: str, unavailable: frozenset[str]) -> Iterator[ManualMove]:
    """Yield the result of ``guest.failover`` for each guest of *node*, without the *unavailable* nodes as targets."""
    decision = decide_default_failover(cluster, node, unavailable)
    guests = cluster.guests_by_vmid
    for moved in decision.going:
        action = f"fail over to {moved.target} with {PROGRAM} guest.failover {node}"
        action += "" if moved.start else ", then start the guest"
        obstacles = later_start_obstacles(cluster, guests[moved.vmid], moved)
        yield ManualMove(moved.vmid, action, obstacles, tuple(decision.doubts.get(moved.vmid, ())))
    for left in decision.staying:
        if isinstance(needs := needs_of(cluster, guests[left.vmid]), Doubt):
            yield ManualMove(left.vmid, "", (), (needs,))
        else:
            doubts = tuple(decision.doubts.get(left.vmid, ()))
            yield ManualMove(left.vmid, "", (left.why, *left.further_reasons), doubts)


def later_start_obstacles(cluster: Cluster, guest: Guest, moved: Relocated) -> tuple[str, ...]:
    """Check the devices and files of a guest that the failover leaves stopped, and therefore does not check."""
    return () if moved.start else start_obstacles(cluster, guest, (moved.target,))


def start_obstacles(cluster: Cluster, guest: Guest, nodes: Iterable[str], *ignored: Need) -> tuple[str, ...]:
    """Return why the guest would not start on the best of *nodes*. A recovery ejects missing ISO images itself."""
    needs = needs_of(cluster, guest)
    if isinstance(needs, Doubt):
        return ()
    fits = (can_start(needs, target_node(cluster, node)).without(Need.MEDIUM, *ignored) for node in nodes)
    return tuple(obstacle.why for obstacle in min((fit.obstacles for fit in fits), key=len, default=()))
