"""The guests that HA has recovered from a failed node. Only the CRM's journal names that node.

HA's own status forgets the node, and the black box keeps it only until the node is back.
"""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.model.cluster import Cluster
from pvefleet.model.guests import owed
from pvefleet.model.ha.node_selection import NodeLoads, balancing_nodes, placement_constraints
from pvefleet.model.ha.possible_moves import moves_when_armed
from pvefleet.model.ha.state import HaModel
from pvefleet.model.replicas.unsalvaged import job_to
from pvefleet.model.replicas.volumes import local_disks


def recovered_guests(cluster: Cluster) -> Iterator[tuple[int, str]]:
    """Yield each guest that is still where a recovery has put it, with its former node.

    That ends for a replicated guest when it is replicated to that node again. It does not apply to a guest on shared
    storage whose place HA decides.
    """
    if not (recoveries := cluster.last_ha_recoveries):
        return
    ha, view = cluster.ha, cluster.replication
    names = cluster.names.inventory_names
    moving = {move.vmid for move in moves_when_armed(ha)}
    for sid, recovery in recoveries.items():
        resource = ha.resources.or_else({}).get(sid)
        home, owner = names.get(recovery.source), names.get(recovery.target)
        if resource is None or not home or home == owner or view.node_of(resource.vmid) != owner:
            continue
        vmid, conf = resource.vmid, view.configs.get(resource.vmid)
        if view.jobs_of(vmid):
            if not _has_replicated_to(cluster, vmid, home, since=recovery.at):
                yield vmid, home
            continue
        if conf is None or not view.storages.is_read or any(local_disks(conf, view.storages.value)):
            continue
        is_free = vmid not in moving and _rules_prefer(ha, sid, home)
        if is_free and not owed.may_have_migrated(cluster, vmid, owner, since=recovery.at):
            yield vmid, home


def _has_replicated_to(cluster: Cluster, vmid: int, node: str, *, since: float) -> bool:
    """Check that the guest's job to *node* has succeeded after *since*, or that the guest has no such job."""
    view = cluster.replication
    owner = view.owners.get(view.node_of(vmid))
    state = owner.states.get((vmid, node)) if owner and owner.states else None
    return job_to(view, vmid, node) is None or (state is not None and state.last_sync > since)


def _rules_prefer(ha: HaModel, sid: str, node: str) -> bool:
    """Check that HA may use *node*, and that its rules rank no other node higher for the resource."""
    load = NodeLoads(ha.available_nodes.or_else(frozenset()))
    for other, service in ha.services.items():
        if service.node in load.online:
            load.place(other, service.node)
    return node in balancing_nodes(sid, placement_constraints(ha), load)
