"""Findings about corosync.conf, its copies, and differences between hosts.toml and the nodelist."""

from __future__ import annotations

from pvefleet.core.advice import Effect, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.failure import ObjectKind
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

CONF_VERSIONS_DIFFER = Kind(
    "CFG-E-0001",
    "nodes run different versions of corosync.conf",
    "A node with an older config_version drops out of the cluster the next time its corosync restarts.",
    pvefleet_step(
        "Copy the cluster's current corosync.conf to {node}, which has an older version",
        TaskCall("cluster.refresh-node {node}"),
    ),
)

CONF_NOT_LOADED = Kind(
    "CFG-W-0002",
    "corosync has not loaded the current corosync.conf",
    "The running config_version differs from the one in the file. The file was changed without a reload, or corosync "
    "rejected the reload.",
    native_step(
        "Validate and reload the configuration on {subject}", "corosync -t && corosync-cfgtool -R", node="{subject}"
    ),
    acceptable=True,
)

CONF_COPIES_DIFFER = Kind(
    "CFG-W-0003",
    "local and cluster-wide corosync.conf differ",
    "/etc/corosync/corosync.conf on the node differs from /etc/pve/corosync.conf.",
    remark(
        "pmxcfs does not copy an invalid or older /etc/pve/corosync.conf to the node, and reports this only in the "
        "system journal"
    ),
    pvefleet_step("Show the differences", TaskCall("cluster.corosync")),
    pvefleet_step(
        "copy it to {subject}",
        TaskCall("cluster.refresh-node {subject}"),
        condition="If the file in /etc/pve is correct",
    ),
    acceptable=True,
)

NODE_OF_ANOTHER_CLUSTER = Kind(
    "CFG-E-0004",
    "node belongs to another cluster",
    "The node is not in the cluster under which hosts.toml lists it. Two clusters can have the same name; they are "
    "told apart by their corosync authkey and CA.",
    manual_step("Correct hosts.toml so that each [clusters.NAME] table lists the nodes of only one cluster"),
    remark("A second cluster with the same name needs its own hosts.toml"),
    pvefleet_step("Then check again", TaskCall("cluster.nodes")),
)

MEMBER_NOT_IN_INVENTORY = Kind(
    "CFG-W-0005",
    "cluster member is missing from hosts.toml",
    "A node in the corosync nodelist is not listed in hosts.toml. The node is not checked, and changes to the cluster "
    "are refused.",
    manual_step("Add {subject} to hosts.toml"),
    pvefleet_step("Then trust its SSH host key", TaskCall("-H {subject} cluster.trust")),
)

REMOVE_FROM_INVENTORY = (
    manual_step("Remove {subject} from hosts.toml, unless it is a new node that has yet to join"),
    pvefleet_step("Then check again", TaskCall("cluster.status")),
)
"""The fix for an unreachable node that is not in the nodelist. A removed node must not be powered on again."""
NOT_IN_NODELIST = Kind(
    "CFG-W-0006",
    "node is not in the corosync nodelist",
    "hosts.toml lists a node that is not in the cluster's corosync.conf.",
    pvefleet_step(
        "Remove {subject} from hosts.toml, or join it to the cluster", TaskCall("-H {subject} cluster.join --plan")
    ),
    acceptable=True,
)

NODE_WITHOUT_CLUSTER = Kind(
    "CLU-W-0001",
    "node is not in a cluster",
    "The node has neither /etc/pve/corosync.conf nor /etc/corosync/corosync.conf.",
    pvefleet_step("Check whether the standalone nodes are ready to join a cluster", TaskCall("cluster.preflight")),
    acceptable=True,
)

CONF_FAILS_RESTART = Kind(
    "CFG-E-0007",
    "corosync would not restart with its corosync.conf",
    "The file has a syntax error or fails validation (corosync -t). A running corosync keeps the configuration that "
    "it loaded earlier.",
    manual_step("Correct /etc/pve/corosync.conf and increase its config_version"),
    native_step("Find the invalid line on {subject}", "corosync -t", node="{subject}"),
    fails=ObjectKind.NETWORK,
)

AUTHKEYS_DIFFER = Kind(
    "CFG-E-0008",
    "corosync authkeys differ",
    "Nodes with different /etc/corosync/authkey files cannot communicate after corosync is next restarted.",
    native_step(
        "Copy the authkey from {member}, on {node}",
        "cp --backup=numbered /etc/corosync/authkey /root/; "
        "scp root@{member}:/etc/corosync/authkey /etc/corosync/ && chmod 0400 /etc/corosync/authkey",
        node="{node}",
        effect=Effect.COPIES_FROM_NODE,
    ),
    pvefleet_step("Then restart corosync", TaskCall("-H {node} cluster.restart-corosync")),
)

REMOVED_NODE_RUNNING = Kind(
    "CFG-E-0009",
    "removed node is still running",
    "The node still has the cluster's authkey, corosync.conf and a copy of /etc/pve. The cluster ignores the node, "
    "but HA, replication and shared storage are still configured on it.",
    pvefleet_step("Shut down {subject}, or reset it to a standalone node", TaskCall("-H {subject} cluster.reset")),
)

REMOVED_NODE_DIRECTORY = Kind(
    "CFG-W-0010",
    "removed node still has a directory in /etc/pve",
    "The node is no longer in the corosync nodelist. pvecm delnode leaves its directory in /etc/pve/nodes, so the web "
    "interface still shows the node.",
    pvefleet_step("Clean up the leftovers of {subject}", TaskCall("cluster.remove {subject}")),
    acceptable=True,
)
