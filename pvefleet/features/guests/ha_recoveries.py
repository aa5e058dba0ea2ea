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

_FENCING_SECONDS = 300
"""A fenced node can be booting again before HA recovers its guests."""
_MAX_OUTAGE_SECONDS = 86400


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


def overwritten_guests(cluster: Cluster, node: str) -> Iterator[int]:
    """Yield the guests that HA has recovered from *node* in its last outage, and whose disks there are gone."""
    machine, owner = cluster.machines.get(node), cluster.replication.owners.get(node)
    if machine is None or owner is None or owner.replication_snapshots is None:
        return
    saved = [name.rpartition("/")[2] for name in owner.replication_snapshots if "/salvage-" in name]
    for sid, recovery in cluster.last_ha_recoveries.items():
        vmid, is_own = int(sid.partition(":")[2]), cluster.names.in_inventory(recovery.source) == node
        if not is_own or recovery.at > machine.clock - machine.uptime + _FENCING_SECONDS:
            continue
        if recovery.at >= machine.clock:
            # The guests' owners were read before this recovery.
            continue
        if recovery.target == recovery.source:
            # The node was back before the recovery, so the guest has kept its disks.
            continue
        has_job, has_returned = job_to(cluster.replication, vmid, node), cluster.reported_owner(vmid) == node
        was_replaced = has_returned or (has_job and _has_replicated_to(cluster, vmid, node, since=recovery.at))
        is_recent = machine.clock - recovery.at < _MAX_OUTAGE_SECONDS
        is_saved = any(f"-{vmid}-disk-" in name for name in saved)
        if was_replaced and is_recent and cluster.replication.jobs_of(vmid) and not is_saved:
            yield vmid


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
