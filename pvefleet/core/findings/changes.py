"""Findings about changes to corosync.conf: blockers, and risks that an operator may accept."""

from pvefleet.core.advice import Effect, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

LINK_CHANGE_WATCHDOG_ARMED = Kind(
    "CHG-W-0001",
    "corosync link change while the HA watchdog is armed",
    "If the new links do not work, the cluster loses quorum until the automatic rollback on each node restores the "
    "old links. A node with an armed HA watchdog fences itself after 60 seconds without quorum.",
    manual_step("Add --disarm-ha to disarm HA during the change, or accept the risk for {subject}"),
    pvefleet_step("Show the HA resources", TaskCall("ha.status")),
    acceptable=True,
)

OTHER_ROLLBACK_PENDING = Kind(
    "CHG-E-0002",
    "automatic rollback of another change is pending",
    "Another change has scheduled an automatic rollback on a node, which may restore an old corosync.conf when its "
    "timer expires. Only one corosync change can be in progress at a time.",
    manual_step("Resume the run that scheduled the rollback, or wait until its timer has expired"),
    pvefleet_step("List the runs", TaskCall("run.list")),
)

NODE_WAS_REMOVED = Kind(
    "CHG-E-0003",
    "node was removed from the cluster",
    "The corosync.conf of the other nodes does not list this node. A newer corosync.conf would not make the node a "
    "member again, and the node may still hold guests that now run on other nodes.",
    pvefleet_step(
        "Remove the old cluster configuration from the node, so that it can join again",
        TaskCall("-H {subject} cluster.reset"),
    ),
)

NO_CONF_SOURCE = Kind(
    "CHG-E-0004",
    "no node to copy corosync.conf from",
    "No other node is quorate and has the same corosync.conf version on disk and in its running corosync.",
    manual_step("Repair the rest of the cluster first"),
    pvefleet_step("Show its problems", TaskCall("cluster.status")),
)

NODE_WITHOUT_AUTHKEY = Kind(
    "CHG-E-0005",
    "node does not have the cluster's corosync authkey",
    "corosync rejects all packets from a node whose /etc/corosync/authkey differs from that of the members. "
    "cluster.refresh-node does not copy this key.",
    native_step(
        "Copy the key from a member, on {subject}",
        "cp --backup=numbered /etc/corosync/authkey /root/; "
        "scp root@{member}:/etc/corosync/authkey /etc/corosync/ && chmod 0400 /etc/corosync/authkey",
        node="{subject}",
        effect=Effect.COPIES_FROM_NODE,
    ),
    pvefleet_step("Then update the node's corosync.conf", TaskCall("cluster.refresh-node {subject}")),
)

NODE_UP_TO_DATE = Kind(
    "CHG-I-0006",
    "node is up to date",
    "The node is a cluster member, and both its corosync.conf and its running corosync have the cluster's current "
    "config_version.",
    remark("No action is needed"),
    pvefleet_step("List the nodes", TaskCall("cluster.nodes")),
    routine=True,
)

NO_OTHER_LINK = Kind(
    "CHG-E-0007",
    "no other corosync link can take over",
    "A link can be tested only if all other links are connected between all pairs of nodes.",
    manual_step("Repair the other links first, or add a link"),
    pvefleet_step("Show the links", TaskCall("cluster.links")),
)

LINK_TEST_WATCHDOG_ARMED = Kind(
    "CHG-W-0008",
    "corosync link test while the HA watchdog is armed",
    "If no other link takes over, the node loses quorum until the tested link is unblocked. A node with an armed HA "
    "watchdog fences itself after 60 seconds without quorum.",
    manual_step("Add --disarm-ha to disarm HA during the test, or accept the risk for {subject}"),
    pvefleet_step("Show the HA resources", TaskCall("ha.status")),
    acceptable=True,
)

RECONNECTION_DISCARDS_CHANGES = Kind(
    "CHG-W-0009",
    "new corosync link would reconnect diverged copies of /etc/pve",
    "The separated nodes have different copies of /etc/pve. When they reconnect, the copy with the "
    "highest version replaces the others. If a guest has a new owner, replication can overwrite its old disks.",
    remark("The run backs up each node's copy of /etc/pve, but no guest disks"),
    manual_step("Save the data on {subject} that you still need, then accept the risk for {subject}"),
    pvefleet_step("Show which copy is kept", TaskCall("cluster.compare")),
    acceptable=True,
    per_subject=True,
)
