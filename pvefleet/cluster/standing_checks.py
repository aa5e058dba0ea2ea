"""How the nodes of hosts.toml stand to the cluster that lists them: members, on their own, left over, strangers."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from enum import StrEnum

from pvefleet.cluster.membership import conf_of_record, in_no_cluster, membership, own_conf
from pvefleet.cluster.verdict import Check, Verdict
from pvefleet.facts.cluster_facts import ClusterFacts, ConfFile, NodeFacts


class Standing(StrEnum):
    """How a node of hosts.toml stands to the cluster that lists it."""

    MEMBER = "member"
    """In the nodelist, and a member by the view of those who have quorum, or of everybody where nobody has."""
    AWAY = "away"
    """In the nodelist and with its files, but no member now: off, cut off, or without corosync."""
    HALF_JOINED = "half-joined"
    """In the nodelist, but without the cluster's files: a join broke off."""
    ALONE = "alone"
    """In no cluster: neither file nor nodelist say so."""
    REMOVED = "removed"
    """It has files of this cluster, whose nodelist does not have it."""
    FOREIGN = "foreign"
    """It belongs to a cluster of another name."""
    UNREAD = "unread"
    """It was not read, or does not say whether it is in a cluster, and the nodelist does not have it."""


def cluster_conf(facts: ClusterFacts) -> ConfFile | None:
    """Return the newest corosync.conf of this very cluster; None where none of the nodes that were read has one."""
    record = conf_of_record(facts)
    return record if record and record.conf.cluster_name == facts.cluster else None


def members(facts: ClusterFacts) -> ClusterFacts:
    """Return the facts of the nodelist's nodes alone, those that are away included.

    hosts.toml also lists nodes that are still to join. Whatever asks whether the cluster is whole is about the others;
    a node whose join broke off is not one of them yet.
    """
    record = cluster_conf(facts)
    names = {node.name for node in record.conf.nodes} if record else set()
    inside = tuple(
        node for node in facts.nodes if node.pve_name in names and not (node.responded and in_no_cluster(node))
    )
    return replace(facts, nodes=inside)


def without_newcomers(facts: ClusterFacts, *, but: Collection[str] = ()) -> ClusterFacts:
    """Return the facts without the nodes of hosts.toml that are in no cluster yet.

    One that any corosync.conf names stays, whoever has that file: it was removed, or is cut off, or is another's. Those
    called *but* in hosts.toml stay all the same.
    """
    files = [
        file for node in facts.responding_nodes for file in (node.conf_cluster_file.value, node.conf_running_file.value)
    ]
    named = {node.name for file in files if file is not None for node in file.conf.nodes}
    stay = tuple(node for node in facts.nodes if node.pve_name in named or node.name in but)
    return replace(facts, nodes=stay) if named else facts


def in_cluster(facts: ClusterFacts, *, check: Check) -> Verdict:
    """Does *check* hold of the cluster's own nodes?"""
    return check(members(facts))


def standing(facts: ClusterFacts, name: str) -> Standing:
    """Return how the node called *name* in hosts.toml stands to the cluster."""
    node = next(one for one in facts.nodes if one.name == name)
    record = cluster_conf(facts)
    listed = record is not None and any(one.name == node.pve_name for one in record.conf.nodes)
    if not node.responded:
        seen = listed and bool(membership(members(facts)).seen_by(name))
        return Standing.MEMBER if seen else Standing.AWAY if listed else Standing.UNREAD
    if in_no_cluster(node):
        return Standing.HALF_JOINED if listed else Standing.ALONE
    own = cluster_name(node)
    if not own:
        return Standing.UNREAD
    if own != facts.cluster:
        return Standing.FOREIGN
    if not listed:
        return Standing.REMOVED
    inside = membership(members(facts))
    peer = inside.by_name(name)
    is_member = peer is not None and inside.main is not None and peer.nodeid in inside.main.members
    return Standing.MEMBER if is_member else Standing.AWAY


def silent(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the nodes that do not say whether they are in a cluster: any of them may be a member of this one."""
    return tuple(node.name for node in facts.nodes if standing(facts, node.name) is Standing.UNREAD)


def cluster_name(node: NodeFacts) -> str:
    """Return the name of the cluster whose corosync.conf the node has; empty where none was read."""
    file = own_conf(node)
    return file.conf.cluster_name if file else ""
