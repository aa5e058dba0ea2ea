"""Find the replicas that may hold unreplicated data, from facts that every status reads anyway."""

from __future__ import annotations

from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.guests.replication import REPLICATION

_VOLUME_TYPES = ("vm", "base", "subvol", "basevol")


def unsynced_replicas(facts: ClusterFacts) -> list[tuple[int, str]]:
    """Return each guest and quorate node with a replica that the guest's present owner has never updated.

    A migration takes the state of the guest's jobs along. A failover, a recovery and a restore do not.
    """
    quorate = [node for node in facts.responding_nodes if node.is_known_quorate and node.has(REPLICATION)]
    owned = next((node.guests_owned.value for node in quorate if node.guests_owned.or_none), None)
    if owned is None:
        return []
    owners = {guest.vmid: guest.node for guest in owned.guests}
    synced = {node.pve_name: _synced_replicas(node) for node in quorate}
    found = []
    for node in quorate:
        for vmid in sorted(_guests_with_replicas(node)):
            owner = owners.get(vmid, node.pve_name)
            if owner != node.pve_name and (vmid, node.pve_name) not in synced.get(owner, ()):
                found.append((vmid, node.name))
    return found


def _synced_replicas(owner: NodeFacts) -> set[tuple[int, str]]:
    """Return the guest and the target of each job that has succeeded since the guest arrived on *owner*."""
    jobs = owner[REPLICATION].jobs.value.jobs if owner[REPLICATION].jobs.or_none else ()
    not_reversed = {(job.guest, job.source) for job in jobs if job.target == owner.pve_name}
    synced = {(state.guest, state.target) for state in owner[REPLICATION].states.or_else(()) if state.last_sync}
    return synced - not_reversed


def _guests_with_replicas(node: NodeFacts) -> set[int]:
    """Return the guests whose volumes on *node* have replication snapshots. A salvaged volume belongs to no guest."""
    held = node[REPLICATION].held.or_else(())
    names = (snapshot.dataset.rpartition("/")[2].split("-") for snapshot in held)
    return {int(name[1]) for name in names if name[0] in _VOLUME_TYPES and name[1:] and name[1].isdecimal()}
