"""The relation of each node in hosts.toml to its cluster: member, standalone, removed, foreign and so on."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from enum import StrEnum

from pvefleet.facts.cluster_facts import AnyFacts, ClusterFacts, NodeFacts
from pvefleet.facts.quorum.corosync import ConfFile
from pvefleet.model.membership import in_no_cluster, membership, newest_corosync_conf, own_conf


class Standing(StrEnum):
    """The relation of a node to the cluster under which hosts.toml lists it."""

    MEMBER = "member"
    """In the nodelist, and a member of the quorate partition or, without quorum, of the main partition."""
    AWAY = "away"
    """In the nodelist and configured, but not a member now: powered off, isolated, or corosync is not running."""
    HALF_JOINED = "half-joined"
    """In the nodelist, but without the cluster's configuration files: a join was interrupted."""
    ALONE = "alone"
    """Standalone: the node has no corosync.conf and is not in the nodelist."""
    REMOVED = "removed"
    """The node has this cluster's configuration files, but is not in the nodelist."""
    FOREIGN = "foreign"
    """The node belongs to a cluster with a different name."""
    UNREAD = "unread"
    """The node is not in the nodelist, and either was not read or did not report whether it is in a cluster."""


def cluster_conf(facts: ClusterFacts) -> ConfFile | None:
    """Return the newest corosync.conf of the cluster that hosts.toml names, or None if no responding node has one."""
    record = newest_corosync_conf(facts)
    return record if record and record.conf.cluster_name == facts.cluster else None


def restrict_to_nodelist(facts: AnyFacts) -> AnyFacts:
    """Return *facts* restricted to the nodes in the nodelist, including those that are offline.

    hosts.toml also lists nodes that have not joined yet, and cluster health checks must ignore them. A node whose join
    was interrupted is excluded too.
    """
    record = cluster_conf(facts)
    names = {node.name for node in record.conf.nodes} if record else set()
    inside = tuple(
        node for node in facts.nodes if node.pve_name in names and not (node.responded and in_no_cluster(node))
    )
    return replace(facts, nodes=inside)


def without_unjoined_nodes(facts: AnyFacts, *, keep: Collection[str] = ()) -> AnyFacts:
    """Return *facts* without the nodes in hosts.toml that have not joined any cluster yet.

    A node is kept if any copy of corosync.conf on any node lists it: it may be removed, isolated, or in another
    cluster. The nodes whose names in hosts.toml are in *keep* are always kept.
    """
    files = [
        file
        for node in facts.responding_nodes
        for file in (node.conf_cluster_file.or_none, node.conf_running_file.or_none)
    ]
    named = {node.name for file in files if file is not None for node in file.conf.nodes}
    kept = tuple(node for node in facts.nodes if node.pve_name in named or node.name in keep)
    return replace(facts, nodes=kept) if named else facts


def node_standing(facts: ClusterFacts, name: str) -> Standing:
    """Return the relation to the cluster of the node that is called *name* in hosts.toml."""
    node = facts.node(name)
    record = cluster_conf(facts)
    listed = record is not None and any(entry.name == node.pve_name for entry in record.conf.nodes)
    if not node.responded:
        seen_as_member = listed and bool(membership(restrict_to_nodelist(facts)).seen_by(name))
        return Standing.MEMBER if seen_as_member else Standing.AWAY if listed else Standing.UNREAD
    if in_no_cluster(node):
        return Standing.HALF_JOINED if listed else Standing.ALONE
    own_cluster = cluster_name_on(node)
    if not own_cluster:
        return Standing.UNREAD
    if own_cluster != facts.cluster:
        return Standing.FOREIGN
    if not listed:
        return Standing.REMOVED
    inside = membership(restrict_to_nodelist(facts))
    peer = inside.by_name(name)
    is_member = peer is not None and inside.main is not None and peer.nodeid in inside.main.members
    return Standing.MEMBER if is_member else Standing.AWAY


def nodes_of_unknown_standing(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the nodes that did not report whether they are in a cluster. Any of them may be a member of this one."""
    return tuple(node.name for node in facts.nodes if node_standing(facts, node.name) is Standing.UNREAD)


def cluster_name_on(node: NodeFacts) -> str:
    """Return the cluster name in the node's corosync.conf; empty if the file was not read."""
    file = own_conf(node)
    return file.conf.cluster_name if file else ""
