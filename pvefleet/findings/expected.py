"""Findings about lowering expected votes."""

from pvefleet.findings.kind import Kind

MEMBERSHIP_UNKNOWN = Kind(
    "EXP-E-0001",
    "cluster membership is unknown",
    "No node reported the corosync membership, so it is unknown which nodes are offline and how many votes are "
    "present.",
    "Restore SSH access to at least one node on which corosync is running. Then check the nodes: `pvefleet "
    "cluster.nodes`",
)

MEMBERSHIPS_DIFFER = Kind(
    "EXP-E-0002",
    "nodes report different memberships",
    "The cluster is partitioned and nodes are running on both sides. Lowering expected votes on one side would cause "
    "a split brain.",
    "Repair the network. Any node that you exclude instead must be powered off and confirmed down. Check the corosync "
    "links: `pvefleet cluster.links`",
)

OFFLINE_NODE_NOT_CHECKED = Kind(
    "EXP-E-0003",
    "offline node was not checked",
    "The node is not listed in hosts.toml, so it cannot be confirmed down.",
    "Add {subject} to hosts.toml. Then confirm that it is down: `pvefleet node.evidence {subject}`",
)

NO_NODE_OFFLINE = Kind(
    "EXP-E-0004",
    "no node is offline",
    "Expected votes are lowered to compensate for nodes that are down. All nodes are online, so there is no reason to "
    "lower them.",
    "Check the cluster status: `pvefleet cluster.status`",
)

EXPECTED_VOTES_RANGE = Kind(
    "EXP-I-0005",
    "valid range of expected votes",
    "Corosync rejects a value below the number of votes present. A value so high that the votes present are not a "
    "majority does not restore quorum.",
    "Choose the lowest value to keep quorum if another node fails. When all nodes are online again, restore expected "
    "votes: `pvefleet cluster.expected --restore`",
)
