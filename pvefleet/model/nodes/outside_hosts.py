"""Hosts in hosts.toml that are outside the cluster. Their guests are not the cluster's, even if the VMIDs match.

A host's own corosync.conf and the cluster's nodelist decide where it belongs. An isolated member is still a member.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace

from pvefleet.core.fingerprint import is_in_another_cluster
from pvefleet.facts.cluster_facts import AnyFacts, ClusterFacts, NodeFacts
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.quorum.corosync import ConfFile
from pvefleet.facts.storage.volumes import VOLUMES
from pvefleet.facts.storage.zfs import SNAPSHOT_SIZES, ZFS
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.membership import in_no_cluster, newest_corosync_conf, own_conf, was_removed
from pvefleet.model.nodes.standing import Standing

STANDING_DESCRIPTIONS = {
    Standing.ALONE: "is not in a cluster",
    Standing.HALF_JOINED: "has no cluster configuration",
    Standing.REMOVED: "was removed from the cluster",
    Standing.FOREIGN: "belongs to another cluster",
}
"""A description of each relation that a host outside the cluster can have to it."""


@cached_per_facts
def hosts_outside_cluster(facts: ClusterFacts) -> Mapping[str, Standing]:
    """Map each responding node that is outside the cluster to its relation to the cluster.

    If no node is in a cluster, several hosts are all standalone outsiders, but a single host is not an outsider.
    """
    record = newest_corosync_conf(facts)
    if record is None:
        alone = [node.name for node in facts.responding_nodes if in_no_cluster(node)]
        return dict.fromkeys(alone, Standing.ALONE) if len(alone) > 1 else {}
    listed = frozenset(node.name for node in record.conf.nodes)
    foreign = {
        node.name for node in facts.responding_nodes if is_in_another_cluster(node.fingerprint, facts.fingerprint)
    }
    standings = {
        node.name: Standing.FOREIGN
        if node.name in foreign
        else _outside_standing(node, record, listed=node.pve_name in listed)
        for node in facts.responding_nodes
    }
    return {name: standing for name, standing in standings.items() if standing is not None}


def _outside_standing(node: NodeFacts, record: ConfFile, *, listed: bool) -> Standing | None:
    own = own_conf(node)
    if own is not None:
        if own.conf.cluster_name != record.conf.cluster_name:
            return Standing.FOREIGN
        return Standing.REMOVED if was_removed(node, record) else None
    if in_no_cluster(node):
        return Standing.HALF_JOINED if listed else Standing.ALONE
    # The node's /etc/pve does not respond. If the node is in the nodelist, it may still be a member.
    return Standing.ALONE if node.conf_running_file.kind is ProblemKind.ABSENT and not listed else None


def without_outside_disks(facts: AnyFacts, keep: Collection[str] = ()) -> AnyFacts:
    """Return *facts* without the disks of hosts outside the cluster, except for the hosts in *keep*.

    The volumes on such a host are not orphans of the cluster, whatever their VMIDs.
    """
    hidden = hosts_outside_cluster(facts).keys() - set(keep)
    nodes = [node.without(ZFS, SNAPSHOT_SIZES, VOLUMES) if node.name in hidden else node for node in facts.nodes]
    return replace(facts, nodes=tuple(nodes)) if hidden else facts
