"""Who is in the cluster by configuration, and who sees whom right now, from every node's own view."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.cluster.cached_per_facts import cached_per_facts
from pvefleet.core.fingerprint import in_another
from pvefleet.facts.cluster_facts import ClusterFacts, ConfFile, NodeFacts
from pvefleet.facts.observation import ProblemKind


@dataclass(frozen=True, slots=True)
class Peer:
    """One entry of corosync's nodelist.

    Attributes:
        name: the name in hosts.toml, or the name in the cluster where hosts.toml does not list it.
        addresses: link number and address.
        listed: does hosts.toml list it?
    """

    name: str
    nodeid: int
    votes: int
    addresses: tuple[tuple[int, str], ...]
    listed: bool


@dataclass(frozen=True, slots=True)
class Partition:
    """Nodes that see the same members.

    Attributes:
        viewers: names of the nodes that were read and share this view, in the order of hosts.toml.
        members: corosync ids of the members they see.
    """

    viewers: tuple[str, ...]
    members: frozenset[int]
    quorate: bool


@dataclass(frozen=True, slots=True)
class Membership:
    """Who is in the cluster.

    Attributes:
        peers: the nodelist, by node id; empty where no copy of corosync.conf was read.
        partitions: the quorate one first, then the larger ones.
    """

    peers: tuple[Peer, ...]
    partitions: tuple[Partition, ...]

    @property
    def main(self) -> Partition | None:
        """The partition that speaks for the cluster, or None where no view was read."""
        return self.partitions[0] if self.partitions else None

    def by_id(self, nodeid: int) -> Peer | None:
        """Return the nodelist's entry with this id."""
        return next((peer for peer in self.peers if peer.nodeid == nodeid), None)

    def by_name(self, name: str) -> Peer | None:
        """Return the nodelist's entry with this name of hosts.toml."""
        return next((peer for peer in self.peers if peer.name == name), None)

    def name_of(self, nodeid: int) -> str:
        """Return a name for a node id, ``node N`` where the nodelist has none."""
        peer = self.by_id(nodeid)
        return peer.name if peer else f"node {nodeid}"

    def seen_by(self, name: str) -> tuple[str, ...]:
        """Return the names of the read nodes, other than itself, that count *name* as a member."""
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
def conf_of_record(facts: ClusterFacts) -> ConfFile | None:
    """Return the newest copy of corosync.conf that was read.

    One of the cluster that hosts.toml names comes before a stranger's. Then the version decides; among equal ones a
    quorate node's /etc/pve comes before other copies.
    """
    ranked: list[tuple[bool, int, bool, bool, ConfFile]] = []
    cluster = facts.fingerprint
    for node in facts.responding_nodes:
        stranger = in_another(node.fingerprint, cluster)
        quorate = bool(node.quorum.value and node.quorum.value.quorate)
        for seen, of_record in ((node.conf_cluster_file, True), (node.conf_running_file, False)):
            if seen.value is not None:
                conf = seen.value.conf
                ours = conf.cluster_name == facts.cluster and not stranger
                ranked.append((ours, conf.config_version or 0, quorate, of_record, seen.value))
    return max(ranked, key=lambda rank: rank[:4])[4] if ranked else None


@cached_per_facts
def membership(facts: ClusterFacts) -> Membership:
    """Return the nodelist of the newest corosync.conf and the partitions that the read nodes see."""
    record = conf_of_record(facts)
    aliases = {node.pve_name: node.name for node in facts.nodes}
    peers = []
    for node in record.conf.nodes if record else ():
        pve_name = node.name or (node.addresses[0][1] if node.addresses else str(node.nodeid))
        name = aliases.get(pve_name, pve_name)
        peers.append(Peer(name, node.nodeid, node.votes, node.addresses, listed=pve_name in aliases))
    views: dict[tuple[frozenset[int], bool], list[str]] = {}
    for seen in facts.responding_nodes:
        quorum = seen.quorum.value
        # One that was removed and has booted again sees itself alone: that parts nobody.
        if quorum is not None and not was_removed(seen, record):
            key = (frozenset(member.nodeid for member in quorum.members), quorum.quorate)
            views.setdefault(key, []).append(seen.name)
    partitions = [Partition(tuple(viewers), members, quorate) for (members, quorate), viewers in views.items()]
    partitions.sort(key=lambda part: (not part.quorate, -len(part.members), min(part.members, default=0)))
    return Membership(tuple(sorted(peers, key=lambda peer: peer.nodeid)), tuple(partitions))


def own_conf(node: NodeFacts) -> ConfFile | None:
    """Return the node's own corosync.conf, that in its /etc/pve first."""
    return node.conf_cluster_file.value or node.conf_running_file.value


def was_removed(node: NodeFacts, record: ConfFile | None) -> bool:
    """Does the node take itself for a member, while the newest nodelist of the same cluster does not have it?"""
    own = own_conf(node)
    if own is None or record is None or own.conf.cluster_name != record.conf.cluster_name:
        return False
    # Nearly always the same file: whoever is in one is in the other, and reading 32 nodelists 32 times takes 30 ms.
    return own.digest != record.digest and node.pve_name in _names(own) and node.pve_name not in _names(record)


def _names(file: ConfFile) -> set[str | None]:
    return {node.name for node in file.conf.nodes}


def in_no_cluster(node: NodeFacts) -> bool:
    """Is this a node without any corosync.conf, its pmxcfs being alive to say so?"""
    return node.conf_running_file.kind is ProblemKind.ABSENT and node.conf_cluster_file.kind is ProblemKind.ABSENT
