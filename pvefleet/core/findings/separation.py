"""Findings about resetting a node to a standalone node."""

from pvefleet.core.advice import manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.statements import off_placeholder
from pvefleet.core.task_call import TaskCall

STILL_A_MEMBER = Kind(
    "SEP-E-0001",
    "node to be reset is still a cluster member",
    "A reset would take the node's vote away while the other nodes still expect it.",
    pvefleet_step(
        "remove the node from the cluster first",
        TaskCall("cluster.remove {subject}"),
        condition="If hosts.toml lists a BMC for {subject}",
    ),
    manual_step(
        "migrate its guests, shut down {subject}, and check yourself that it is powered off", condition="Otherwise"
    ),
    pvefleet_step(
        "Then remove the node", TaskCall("cluster.remove {subject} --dead").stating_off([off_placeholder("{subject}")])
    ),
)

NODE_UNREAD = Kind(
    "SEP-E-0002",
    "node to be reset could not be read",
    "Before a reset, the node's cluster configuration and running guests must be known.",
    pvefleet_step("Boot {subject} and check that it is reachable", TaskCall("-H {subject} cluster.nodes")),
)

ALREADY_STANDALONE = Kind(
    "SEP-E-0003",
    "node is already standalone",
    "The node is not in a cluster and has no leftover cluster configuration, so there is nothing to reset.",
    pvefleet_step("The node is ready to join a cluster", TaskCall("-H {subject} cluster.join")),
)

GUESTS_STILL_RUNNING = Kind(
    "SEP-E-0004",
    "guests are running on the node to be reset",
    "The cluster may be running the same guests, or may start them at any time. Both instances would write to the "
    "same disks.",
    manual_step("Shut down the guests on {subject}"),
    pvefleet_step("List them", TaskCall("-H {subject} guest.list")),
)

RESET_KEEPS_GUESTS = Kind(
    "SEP-W-0005",
    "node keeps its guest configurations after the reset",
    "The cluster may have the same guests. Starting a guest on both sides corrupts its disks if they are shared, and "
    "causes duplicate network addresses if they are not. The reset clears onboot of each guest that may run elsewhere.",
    manual_step(
        "Decide for each guest whether the node or the cluster keeps it, then accept this finding for {subject}"
    ),
    remark("A node with guests cannot join a cluster"),
    pvefleet_step("List the guests", TaskCall("-H {subject} guest.list")),
    acceptable=True,
)

RESET_CHANGES_CONFIG = Kind(
    "SEP-W-0006",
    "reset removes or disables part of the node's configuration",
    "The HA and replication configuration is deleted from the node. Otherwise, HA would recover other nodes' guests "
    "on this node, and replication would overwrite their replicas. Shared storages are disabled so that the node and "
    "the cluster do not overwrite each other's volumes.",
    remark("The run backs up these files on {subject}"),
    pvefleet_step(
        "",
        TaskCall("-H {subject} cluster.backup --to ~/pve-backups"),
        condition="To keep a backup on your workstation as well",
    ),
)

ARMED_WITHOUT_QUORUM = Kind(
    "SEP-E-0007",
    "HA watchdog is armed on a node without quorum",
    "The node will self-fence within a minute. Stopping its LRM now would also trigger the watchdog.",
    manual_step("Wait until {subject} has rebooted"),
    pvefleet_step("Then check it", TaskCall("-H {subject} cluster.nodes")),
)

STILL_IN_NODELIST = Kind(
    "SEP-W-0008",
    "node to be reset is still in the corosync nodelist",
    "The reset also removes the node from the cluster's nodelist. To keep the node in the cluster, repair its "
    "corosync instead.",
    pvefleet_step(
        "bring it back into the membership",
        TaskCall("cluster.refresh-node {subject}"),
        condition="To keep {subject} in the cluster",
    ),
)

RESET_DELETES_LAST_CONFIGS = Kind(
    "SEP-E-0009",
    "reset would delete the only copy of guest configurations",
    "The reset deletes the directories of all other nodes from /etc/pve/nodes, and these guests were not found on any "
    "other node. Their nodes were removed, are unreachable, or have a different guest with the same VMID. The disks "
    "may still exist on shared storage, as replicas, or on powered-off nodes.",
    manual_step(
        "accept this finding: the run backs up the files on that node",
        condition="For guests whose disks {subject} cannot use",
    ),
    native_step(
        "Keep each of the other guests by moving its configuration on {subject}",
        "mv -n {file} {folder}",
        node="{subject}",
    ),
    acceptable=True,
)
