"""Findings about lowering expected votes."""

from pvefleet.core.advice import manual_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

MEMBERSHIP_UNKNOWN = Kind(
    "EXP-E-0001",
    "cluster membership is unknown",
    "No node reported the corosync membership, so it is unknown which nodes are offline and how many votes are "
    "present.",
    manual_step("Restore SSH access to at least one node on which corosync is running"),
    pvefleet_step("Then check the nodes", TaskCall("cluster.nodes")),
)

MEMBERSHIPS_DIFFER = Kind(
    "EXP-E-0002",
    "nodes report different memberships",
    "The cluster is partitioned and nodes are running on both sides. Lowering expected votes on one side would cause "
    "a split brain.",
    manual_step("Repair the network"),
    remark("Any node that you exclude instead must be powered off and confirmed down"),
    pvefleet_step("Check the corosync links", TaskCall("cluster.links")),
)

OFFLINE_NODE_NOT_CHECKED = Kind(
    "EXP-E-0003",
    "offline node was not checked",
    "The node is not listed in hosts.toml, so it cannot be confirmed down.",
    manual_step("Add {subject} to hosts.toml"),
    pvefleet_step("Then confirm that it is down", TaskCall("node.evidence {subject}")),
)

NO_NODE_OFFLINE = Kind(
    "EXP-E-0004",
    "no node is offline",
    "Expected votes are lowered to compensate for nodes that are down. All nodes are online, so there is no reason to "
    "lower them.",
    pvefleet_step("Check the cluster status", TaskCall("cluster.status")),
)

EXPECTED_VOTES_RANGE = Kind(
    "EXP-I-0005",
    "valid range of expected votes",
    "Corosync rejects a value below the number of votes present. A value so high that the votes present are not a "
    "majority does not restore quorum.",
    remark("No action is needed. The lowest value keeps quorum if another node fails"),
    pvefleet_step(
        "restore expected votes", TaskCall("cluster.expected --restore"), condition="When all nodes are online again"
    ),
    routine=True,
)
