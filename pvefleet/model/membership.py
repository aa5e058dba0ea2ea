"""The configured nodelist, and the current corosync membership as each node reports it."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.core.fingerprint import is_in_another_cluster
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.quorum.corosync import ConfFile
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.names import node_names


@dataclass(frozen=True, slots=True)
class Peer:
    """An entry in the corosync nodelist.

    Attributes:
        name: the name in hosts.toml, or the name in the cluster if hosts.toml does not list the node.
        addresses: pairs of link number and address.
        listed: whether hosts.toml lists the node.
    """

    name: str
    nodeid: int
    votes: int
    addresses: tuple[tuple[int, str], ...]
    listed: bool


@dataclass(frozen=True, slots=True)
class Partition:
    """A set of nodes that report the same members.

    Attributes:
        viewers: the responding nodes that report this membership, in the order of hosts.toml.
        members: the corosync node IDs of the members.
    """

    viewers: tuple[str, ...]
    members: frozenset[int]
    quorate: bool


@dataclass(frozen=True, slots=True)
class Membership:
    """The cluster's configured nodes and its current partitions.

    Attributes:
        peers: the nodelist, sorted by node ID; empty if no copy of corosync.conf was read.
        partitions: the quorate partition first, then the others by decreasing size.
    """

    peers: tuple[Peer, ...]
    partitions: tuple[Partition, ...]

    @property
    def main(self) -> Partition | None:
        """The partition that represents the cluster (the first one), or None if no node reported its membership."""
        return self.partitions[0] if self.partitions else None

    def by_id(self, nodeid: int) -> Peer | None:
        """Return the nodelist entry with this node ID."""
        return next((peer for peer in self.peers if peer.nodeid == nodeid), None)

    def by_name(self, name: str) -> Peer | None:
        """Return the nodelist entry of the node that has this name in hosts.toml."""
        return next((peer for peer in self.peers if peer.name == name), None)

    def name_of(self, nodeid: int) -> str:
        """Return the name for a node ID, or ``node N`` if the ID is not in the nodelist."""
        peer = self.by_id(nodeid)
        return peer.name if peer else f"node {nodeid}"

    def seen_by(self, name: str) -> tuple[str, ...]:
        """Return the other responding nodes that see *name* as a member."""
        peer = self.by_name(name)
        if peer is None:
            return ()
        return tuple(
            viewer
            for partition in self.partitions
            if peer.nodeid in partition.members
            for viewer in partition.viewers
            if viewer != name
        )


@cached_per_facts
def newest_corosync_conf(facts: ClusterFacts) -> ConfFile | None:
    """Return the newest copy of corosync.conf that was read.

    A copy from the cluster that hosts.toml names ranks above one from a foreign cluster. Then the higher version wins.
    Among equal versions, the copy in /etc/pve of a quorate node is preferred.
    """
    ranked: list[tuple[bool, int, bool, bool, ConfFile]] = []
    cluster = facts.fingerprint
    for node in facts.responding_nodes:
        foreign = is_in_another_cluster(node.fingerprint, cluster)
        for seen, in_etc_pve in ((node.conf_cluster_file, True), (node.conf_running_file, False)):
            if seen.is_read:
                conf = seen.value.conf
                same_cluster = conf.cluster_name == facts.cluster and not foreign
                ranked.append((same_cluster, conf.config_version or 0, node.is_known_quorate, in_etc_pve, seen.value))
    return max(ranked, key=lambda rank: rank[:4])[4] if ranked else None


@cached_per_facts
def membership(facts: ClusterFacts) -> Membership:
    """Return the nodelist of the newest corosync.conf and the partitions that the responding nodes report."""
    record = newest_corosync_conf(facts)
    names = node_names(facts)
    peers = []
    for node in record.conf.nodes if record else ():
        pve_name = node.name or (node.addresses[0][1] if node.addresses else str(node.nodeid))
        name = names.in_inventory(pve_name)
        peers.append(Peer(name, node.nodeid, node.votes, node.addresses, listed=names.is_listed(pve_name)))
    views: dict[tuple[frozenset[int], bool], list[str]] = {}
    for node_facts in facts.responding_nodes:
        quorum = node_facts.quorum.or_none
        # A removed node that has booted again sees only itself. That is not a partition of the cluster.
        if quorum is not None and not was_removed(node_facts, record):
            key = (frozenset(member.nodeid for member in quorum.members), quorum.quorate)
            views.setdefault(key, []).append(node_facts.name)
    partitions = [Partition(tuple(viewers), members, quorate) for (members, quorate), viewers in views.items()]
    partitions.sort(key=lambda part: (not part.quorate, -len(part.members), min(part.members, default=0)))
    return Membership(tuple(sorted(peers, key=lambda peer: peer.nodeid)), tuple(partitions))


def own_conf(node: NodeFacts) -> ConfFile | None:
    """Return the node's own corosync.conf, preferring the copy in its /etc/pve."""
    return node.conf_cluster_file.or_none or node.conf_running_file.or_none


def was_removed(node: NodeFacts, record: ConfFile | None) -> bool:
    """Return whether the node's own nodelist includes it, but the newest nodelist of the same cluster does not."""
    own = own_conf(node)
    if own is None or record is None or own.conf.cluster_name != record.conf.cluster_name:
        return False
    # Compare digests first: the files are nearly always identical, and scanning the nodelists of 32 nodes takes 30 ms.
    return (
        own.digest != record.digest and node.pve_name in _node_names(own) and node.pve_name not in _node_names(record)
    )


def _node_names(file: ConfFile) -> set[str | None]:
    return {node.name for node in file.conf.nodes}


def may_be_standalone(node: NodeFacts) -> bool:
    """Check that the node has no local corosync.conf, and that pmxcfs cannot show whether /etc/pve has one."""
    return node.conf_running_file.kind is ProblemKind.ABSENT and node.conf_cluster_file.kind is ProblemKind.SKIPPED


def in_no_cluster(node: NodeFacts) -> bool:
    """Return whether the node is known to have no corosync.conf. That requires a working pmxcfs."""
    return node.conf_running_file.kind is ProblemKind.ABSENT and node.conf_cluster_file.kind is ProblemKind.ABSENT


def is_standalone_host(facts: ClusterFacts) -> bool:
    """Return whether hosts.toml lists a single node, and that node is known to be in no cluster."""
    return len(facts.nodes) == 1 and in_no_cluster(facts.nodes[0])


def is_in_nodelist(facts: ClusterFacts, name: str) -> bool:
    """Return whether the nodelist contains the node that is called *name* in hosts.toml."""
    return membership(facts).by_name(name) is not None


def is_split_without_quorum(facts: ClusterFacts) -> bool:
    """Return whether every node of the nodelist reports its membership, and none of several partitions is quorate."""
    members = membership(facts)
    viewers = {name for part in members.partitions for name in part.viewers}
    is_split = len(members.partitions) > 1 and not any(part.quorate for part in members.partitions)
    return is_split and viewers == {peer.name for peer in members.peers}


def quorate_nodes(facts: ClusterFacts) -> tuple[NodeFacts, ...]:
    """Return the responding nodes of the quorate partition. Only their data is authoritative."""
    main = membership(facts).main
    return tuple(node for node in facts.responding_nodes if main and main.quorate and node.name in main.viewers)


def unresponsive_members(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the members of the main partition that did not respond. They may run a guest or hold its replica."""
    members = membership(facts)
    heard = {node.name for node in facts.responding_nodes}
    names = [members.name_of(nodeid) for nodeid in sorted(members.main.members)] if members.main else []
    return tuple(name for name in names if name not in heard)


def lacks_pmxcfs(node: NodeFacts) -> bool:
    """Return whether the node's pmxcfs is stopped or hung."""
    return node.pmxcfs.kind is ProblemKind.TIMED_OUT or (node.pmxcfs.is_read and not node.pmxcfs.value.mounted)


def cluster_nodes(facts: ClusterFacts) -> tuple[NodeFacts, ...]:
    """Return the responding nodes of the quorate partition, or the only node if it is standalone."""
    responding = facts.responding_nodes
    if not membership(facts).peers and len(responding) == 1 and in_no_cluster(responding[0]):
        return tuple(responding)
    return quorate_nodes(facts)
