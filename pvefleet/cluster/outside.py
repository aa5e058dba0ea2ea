"""Machines that hosts.toml lists and that are outside the cluster: their guests are theirs, whatever their numbers.

Whose a machine is, its own corosync.conf and the cluster's nodelist say. A member that is cut off stays a member.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace

from pvefleet.cluster.cached_per_facts import cached_per_facts
from pvefleet.cluster.membership import conf_of_record, in_no_cluster, own_conf, was_removed
from pvefleet.cluster.standing_checks import Standing
from pvefleet.core.fingerprint import in_another
from pvefleet.facts.cluster_facts import ClusterFacts, ConfFile, NodeFacts
from pvefleet.facts.observation import ProblemKind

HOW = {
    Standing.ALONE: "is not in a cluster",
    Standing.HALF_JOINED: "was reinstalled or did not finish joining the cluster",
    Standing.REMOVED: "was removed from the cluster",
    Standing.FOREIGN: "belongs to another cluster",
}
"""How a machine outside the cluster stands to it, in words."""


@cached_per_facts
def outsiders(facts: ClusterFacts) -> Mapping[str, Standing]:
    """Return the nodes that were read and are outside the cluster, each with how it stands to it.

    Where nobody is in a cluster, several machines are each on their own, and a single one is all there is.
    """
    record = conf_of_record(facts)
    if record is None:
        alone = [node.name for node in facts.responding_nodes if in_no_cluster(node)]
        return dict.fromkeys(alone, Standing.ALONE) if len(alone) > 1 else {}
    listed = frozenset(node.name for node in record.conf.nodes)
    foreign = {node.name for node in facts.responding_nodes if in_another(node.fingerprint, facts.fingerprint)}
    stands = {
        node.name: Standing.FOREIGN if node.name in foreign else _outside(node, record, listed=node.pve_name in listed)
        for node in facts.responding_nodes
    }
    return {name: how for name, how in stands.items() if how is not None}


def _outside(node: NodeFacts, record: ConfFile, *, listed: bool) -> Standing | None:
    own = own_conf(node)
    if own is not None:
        if own.conf.cluster_name != record.conf.cluster_name:
            return Standing.FOREIGN
        return Standing.REMOVED if was_removed(node, record) else None
    if in_no_cluster(node):
        return Standing.HALF_JOINED if listed else Standing.ALONE
    # Its /etc/pve does not answer. Whom the nodelist has may be a member all the same.
    return Standing.ALONE if node.conf_running_file.kind is ProblemKind.ABSENT and not listed else None


def with_the_clusters_disks(facts: ClusterFacts, on: Collection[str] = ()) -> ClusterFacts:
    """Return the facts without the disks of machines outside the cluster, but for those that are named by *on*.

    What such a machine has on its disks is no orphan of the cluster, whatever its number.
    """
    hidden = outsiders(facts).keys() - set(on)
    nodes = [
        replace(node, zfs=None, snapshot_sizes=None, volumes=None) if node.name in hidden else node
        for node in facts.nodes
    ]
    return replace(facts, nodes=tuple(nodes)) if hidden else facts
