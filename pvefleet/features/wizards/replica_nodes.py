"""The nodes on which HA can start a guest with replicated disks. HA itself does not check for replicas."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence

from pvefleet.features.guests.placement.fit import Doubt
from pvefleet.features.guests.placement.node_fit import needs_of
from pvefleet.features.ha import rules_command
from pvefleet.features.ha.resource_steps import DISABLED, IGNORED
from pvefleet.features.ha.rule_request import resolve_node_names
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.ha.node_selection import placement_constraints
from pvefleet.model.replicas.jobs import effective_target


def replica_nodes(cluster: Cluster) -> Mapping[int, frozenset[str]]:
    """Return the replication targets of each guest that has replicated local disks."""
    replication = cluster.replication
    targets: dict[int, set[str]] = defaultdict(set)
    for job in replication.jobs:
        if not job.remove_job:
            targets[job.guest].add(effective_target(replication, job))
    return {
        guest.vmid: frozenset(targets[guest.vmid])
        for guest in cluster.guests
        if guest.vmid in targets and not isinstance(needs := needs_of(cluster, guest), Doubt) and needs.disks
    }


def partly_replicated(
    cluster: Cluster, selected: Sequence[Guest]
) -> Iterator[tuple[tuple[Guest, ...], frozenset[str]]]:
    """Yield the selected HA resources whose disks are on some nodes but not on all, with those nodes.

    Guests that are kept together must share one node affinity rule. They are yielded together, with their common nodes.
    """
    ha, replicas = cluster.ha, replica_nodes(cluster)
    resources, companions = ha.resources.or_else({}), placement_constraints(ha).together_with
    managed = {guest.sid: guest for guest in cluster.guests if guest.sid in resources}
    handled: set[str] = set()
    for guest in selected:
        sid = guest.sid
        if guest.vmid not in replicas or sid in handled or sid not in managed:
            continue
        if resources[sid].state in (IGNORED, DISABLED):
            continue
        guests = tuple(managed[other] for other in sorted(companions.get(sid, {sid})) if other in managed)
        handled.update(guest.sid for guest in guests)
        nodes = ha.nodes.intersection(*(replicas[each.vmid] | {each.node} for each in guests if each.vmid in replicas))
        if 1 < len(nodes) < len(ha.nodes):
            yield guests, nodes


def ranked(cluster: Cluster, nodes: Collection[str], preferred: str) -> str:
    """Return *nodes* as a value of ``--prefer``, in the order of the *preferred* value. Unranked nodes come last."""
    remaining = set(resolve_node_names(cluster, list(nodes)))
    ranks = []
    for names in rules_command.parse_rule_options(prefer=preferred).prefer:
        ranks.append(remaining.intersection(resolve_node_names(cluster, names)))
        remaining -= ranks[-1]
    return ",".join("/".join(sorted(rank)) for rank in (*ranks, remaining) if rank)
