"""Which of the members' views of the cluster can be relied on."""

from __future__ import annotations

from itertools import combinations

from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.membership import membership
from pvefleet.model.nodes.outside_hosts import hosts_outside_cluster


@cached_per_facts
def nodes_by_authority(facts: ClusterFacts) -> tuple[NodeFacts, ...]:
    """Return the responding members, the most reliable copy of /etc/pve first: by partition, then those in none.

    If no host is in a cluster, all responding hosts are returned.
    """
    members = membership(facts)
    outside = hosts_outside_cluster(facts) if members.peers else {}
    rank = {name: number for number, part in enumerate(members.partitions) for name in part.viewers}
    nodes = (node for node in facts.responding_nodes if node.name not in outside)
    return tuple(sorted(nodes, key=lambda node: rank.get(node.name, len(rank))))


def views_are_from_different_moments(facts: ClusterFacts) -> bool:
    """Check for two memberships with a common member. A node has then joined or left while the nodes were read."""
    outside = hosts_outside_cluster(facts)
    views = [part.members for part in membership(facts).partitions if not outside.keys() >= set(part.viewers)]
    return any(first & second for first, second in combinations(views, 2))
