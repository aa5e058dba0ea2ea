"""Findings of ``cluster.preflight``, which also block ``cluster.create`` and ``cluster.join``."""

from __future__ import annotations

from pvefleet.core.advice import manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

_REPEAT_PRE_CHECKS = pvefleet_step("Then repeat the pre-checks", TaskCall("-H {nodes} cluster.preflight"))

NO_SUCH_CLUSTER = Kind(
    "PFL-E-0001",
    "cluster does not exist yet",
    "None of the nodes that hosts.toml lists for this cluster has a corosync.conf with that cluster name.",
    pvefleet_step("Create the cluster on one node", TaskCall("-H {node} cluster.create {subject}")),
)

ALREADY_A_MEMBER = Kind(
    "PFL-I-0002",
    "node is already a cluster member",
    "The node does not need to join the cluster.",
    remark("No action is needed"),
    pvefleet_step("List the cluster's nodes", TaskCall("cluster.nodes")),
    routine=True,
)

CLUSTER_NAME_TAKEN = Kind(
    "PFL-E-0003",
    "cluster name is already in use",
    "A second cluster with the same name could not be distinguished from the existing cluster.",
    pvefleet_step("Join the existing cluster instead", TaskCall("-H {node} cluster.join")),
)

NODE_FACTS_UNREAD = Kind(
    "PFL-E-0004",
    "required node information could not be read",
    "The node, or a data source on the node, could not be read, so it is unknown whether the node can be part of a "
    "cluster.",
    pvefleet_step("Check why {subject} could not be read", TaskCall("-H {subject} cluster.nodes")),
)

LOW_SPACE_FOR_PMXCFS = Kind(
    "PFL-W-0005",
    "low disk space for the pmxcfs database",
    "A join keeps a backup of the node's old pmxcfs database next to the new database, which grows with the cluster.",
    manual_step("Free up disk space under /var/lib"),
    native_step("Check the usage on {subject}", "df -h /var/lib", node="{subject}"),
    acceptable=True,
)

JOIN_INCOMPLETE = Kind(
    "PFL-E-0006",
    "incomplete cluster join",
    "The node is in the corosync nodelist and its vote is counted, but the node does not have the cluster's "
    "configuration files. The node was reinstalled or separated, or its join was interrupted.",
    pvefleet_step(
        "Repeat the join, which first removes the stale nodelist entry", TaskCall("-H {subject} cluster.join")
    ),
)

IN_CLUSTER_BUT_OFFLINE = Kind(
    "PFL-E-0007",
    "node is already in the cluster but offline",
    "The node is in the corosync nodelist and has the cluster's configuration files. Corosync on the node must be "
    "repaired; the node does not need to join again.",
    pvefleet_step("Bring {subject} back into the corosync membership", TaskCall("cluster.refresh-node {subject}")),
)

CLUSTER_LEFTOVERS = Kind(
    "PFL-E-0008",
    "node has leftover cluster configuration",
    "The node was in a cluster or had started to join one. The node cannot join while it has the old corosync key or "
    "configuration.",
    pvefleet_step("Remove the old cluster configuration from {subject}", TaskCall("-H {subject} cluster.reset")),
)

JOINING_NODE_HAS_GUESTS = Kind(
    "PFL-E-0009",
    "joining node has guests",
    "A join replaces all of /etc/pve on the node, so its guest configurations would be lost. This includes "
    "configurations that a previous cluster left under /etc/pve/nodes.",
    manual_step("Back up the guests, remove them, and restore them in the cluster after the join"),
    native_step("Start the backup on {subject}", "vzdump --all 1", node="{subject}"),
)

JOINING_NAME_RESOLVES_WRONG = Kind(
    "PFL-E-0010",
    "hostname does not resolve to an address of the node",
    "pmxcfs (/etc/pve) does not start if the hostname resolves to a loopback address or does not resolve at all.",
    native_step(
        "Correct the entry for the hostname and remove any 127.0.1.1 entry on {subject}",
        "nano /etc/hosts",
        node="{subject}",
    ),
)

LINK_ADDRESS_INVALID = Kind(
    "PFL-E-0011",
    "corosync link address is missing or invalid",
    "Each node needs its own address on every corosync link of the cluster, and must not have an address for any "
    "other link.",
    manual_step("Correct the links of {node} in hosts.toml"),
    pvefleet_step("Then repeat the pre-checks", TaskCall("-H {node} cluster.preflight")),
)

GUESTS_UNDER_SAME_NODE_NAME = Kind(
    "PFL-W-0012",
    "cluster has guests of a former node with the same name",
    "The joining node would own all guests under /etc/pve/nodes/NAME in the cluster, although it may not have their "
    "disks.",
    manual_step("Move the guest configurations to a node that has the disks, or accept this finding for {subject}"),
    native_step(
        "List the configurations on {member}",
        "ls /etc/pve/nodes/{name}/qemu-server /etc/pve/nodes/{name}/lxc",
        node="{member}",
    ),
    acceptable=True,
)

LOCAL_CONFIG_REPLACED = Kind(
    "PFL-W-0013",
    "join replaces the node's local configuration",
    "The join replaces the node's storage definitions, jobs, users and firewall rules with those of the cluster. If "
    "both define a storage with the same ID, the cluster's definition applies.",
    pvefleet_step("Back up the configuration that you still need", TaskCall("-H {subject} cluster.backup")),
)

STORAGE_MISSING = Kind(
    "PFL-W-0014",
    "cluster storage is missing on the joining node",
    "The cluster expects this local storage to exist on every node. The storage would be shown as unavailable on the "
    "joining node.",
    manual_step("Create the storage on the joining node, or restrict it to the nodes that have it"),
    native_step("run on {member}", "pvesm set {storage} --nodes {nodes}", node="{member}", condition="To restrict it"),
)

BRIDGE_MISSING = Kind(
    "PFL-W-0015",
    "network bridge is missing on the joining node",
    "Guests that use the bridge cannot be started on this node or migrated to it.",
    native_step("Create the bridge on {subject}", "nano /etc/network/interfaces && ifreload -a", node="{subject}"),
)

MAJOR_VERSION_MISMATCH = Kind(
    "PFL-E-0016",
    "Proxmox VE major versions differ",
    "Mixed major versions are supported only while a cluster is being upgraded.",
    manual_step("Upgrade or reinstall the node with the older version first"),
    pvefleet_step("List the versions", TaskCall("cluster.nodes")),
)

PVE_VERSION_MISMATCH = Kind(
    "PFL-W-0017",
    "Proxmox VE versions differ",
    "The join works, but guest migration is supported only from older to newer versions.",
    native_step("Update the packages on {node}", "apt update && apt full-upgrade", node="{node}"),
)

CLOCKS_DIFFER = Kind(
    "PFL-W-0018",
    "node clocks differ",
    "Certificates, HA and replication depend on synchronized clocks. The other nodes may reject the joining node's "
    "new certificate as not yet valid.",
    native_step("Check and correct the clock on {subject}", "chronyc tracking; chronyc makestep", node="{subject}"),
    acceptable=True,
)

CLUSTER_WITHOUT_QUORUM = Kind(
    "PFL-E-0019",
    "cluster is not quorate",
    "A node cannot be added to a cluster that is not quorate.",
    pvefleet_step("Check which nodes are offline", TaskCall("cluster.status")),
)

CLUSTER_INCOMPLETE = Kind(
    "PFL-E-0020",
    "cluster nodes are offline or out of sync",
    "A node that misses a change of the corosync nodelist does not rejoin the cluster automatically.",
    manual_step("Bring the affected node back online, or remove it from the cluster first"),
    pvefleet_step("Check the nodes", TaskCall("cluster.status")),
)

CLUSTER_HAS_QDEVICE = Kind(
    "PFL-E-0021",
    "QDevice must be removed before a join",
    "The number of QDevice votes depends on the number of nodes. The QDevice must be removed before a node is added, "
    "and set up again afterwards.",
    pvefleet_step(
        "Let the join remove the QDevice and set it up again", TaskCall("-H {nodes} cluster.join --redo-qdevice")
    ),
)

NO_QUORUM_UNTIL_SECOND_NODE = Kind(
    "PFL-W-0022",
    "cluster is not quorate until the second node is online",
    "This is unavoidable when a cluster grows from one node to two: quorum needs two votes as soon as the second node "
    "is in the nodelist. If the second node does not come online, /etc/pve on the first node is read-only until "
    "expected votes is set to 1 and the nodelist entry is removed.",
    remark("No action is needed if the second node comes online"),
    manual_step("undo the join", condition="Otherwise"),
    pvefleet_step("Find its run ID", TaskCall("run.list")),
)

CLUSTER_WOULD_LOSE_QUORUM = Kind(
    "PFL-E-0023",
    "join would cause a loss of quorum",
    "The cluster would have too few votes from the moment the joining node is added to the nodelist until that node "
    "is online.",
    manual_step("Join {subject} with fewer votes, or bring the offline nodes back first"),
    pvefleet_step("Check the nodes", TaskCall("cluster.status")),
)

NODELIST_BEING_CHANGED = Kind(
    "PFL-E-0024",
    "another process is changing the corosync nodelist",
    "The pvecm lock on corosync.conf is held. If two joins run at the same time, one of them hangs indefinitely.",
    manual_step("Wait until the lock is released"),
    remark("A stale lock expires within two minutes"),
    pvefleet_step("Check for active runs", TaskCall("run.list")),
)

SSH_PORT_CLOSED = Kind(
    "PFL-E-0025",
    "SSH port is unreachable from other nodes",
    "Joins, migration and replication use SSH between the nodes.",
    pvefleet_step(
        "Check the firewalls and routes, and list the listening ports", TaskCall("-H {nodes} cluster.exec -- ss -tln")
    ),
)

COROSYNC_UDP_BLOCKED = Kind(
    "PFL-E-0026",
    "corosync UDP traffic is blocked",
    "The node would be added to the nodelist but never come online, and the join would wait for quorum indefinitely.",
    manual_step("Allow UDP between the nodes, one port per link starting at 5405"),
    manual_step("Check firewalls, VLANs and routes"),
    _REPEAT_PRE_CHECKS,
)

API_PORT_CLOSED = Kind(
    "PFL-W-0027",
    "API port is unreachable from other nodes",
    "Nodes use TCP port 8006 to show each other's guests and consoles. A join with a password also uses this port.",
    pvefleet_step(
        "Check the firewalls and routes, and check that pveproxy is running",
        TaskCall("-H {nodes} cluster.exec -- systemctl status pveproxy"),
    ),
)

MTU_MISMATCH = Kind(
    "PFL-W-0028",
    "MTU mismatch between nodes",
    "The path between the nodes has a smaller MTU than their interfaces. Corosync adapts to this, but storage and "
    "migration traffic stalls.",
    manual_step("Set the same MTU on all interfaces and switches of the link"),
    _REPEAT_PRE_CHECKS,
    acceptable=True,
)

LATENCY_TOO_HIGH = Kind(
    "PFL-W-0029",
    "network latency is too high for corosync",
    "Corosync works well with a latency of up to 5 ms between all nodes. At 10 ms or more, a cluster of more than "
    "three nodes is unlikely to be stable.",
    manual_step("Give corosync a dedicated network without storage or backup traffic"),
    _REPEAT_PRE_CHECKS,
    acceptable=True,
)

NETWORK_UNMEASURED = Kind(
    "PFL-W-0030",
    "latency and MTU could not be measured",
    "The target node does not reply to ping. Corosync packets may still arrive.",
    manual_step("Allow ICMP echo between the nodes"),
    _REPEAT_PRE_CHECKS,
)

NAME_RESOLVES_WRONG_ON_PEER = Kind(
    "PFL-W-0031",
    "hostname resolves incorrectly on another node",
    "Proxmox VE finds nodes through the cluster's member list, but scripts, consoles and operators rely on name "
    "resolution.",
    manual_step("Make /etc/hosts or DNS consistent on all nodes"),
    pvefleet_step("Compare the results", TaskCall("-H {nodes} cluster.exec -- getent hosts {name}")),
)

SSH_KEYS_NOT_EXCHANGED = Kind(
    "PFL-I-0032",
    "SSH keys have not been exchanged yet",
    "Cluster nodes log in to each other with SSH keys.",
    remark("The join exchanges the keys"),
    pvefleet_step("Preview the join", TaskCall("-H {nodes} cluster.join --plan")),
)

CONNECTIVITY_TEST_NOT_RUN = Kind(
    "PFL-W-0033",
    "connectivity test could not run on a node",
    "It is unknown whether traffic from this node reaches the other nodes.",
    remark("The test needs python3 on {subject}"),
    manual_step("Fix the error shown in the evidence"),
    _REPEAT_PRE_CHECKS,
    acceptable=True,
)

NO_CLUSTER_YET = Kind(
    "PFL-I-0034",
    "cluster has not been created yet",
    "The cluster would be created on the first node that you named, or else on a node that has guests. The other "
    "nodes would join it.",
    pvefleet_step("Create the cluster", TaskCall("-H {subject} cluster.create {cluster}")),
)

COROSYNC_TEST_INCONCLUSIVE = Kind(
    "PFL-W-0035",
    "corosync connectivity test was inconclusive",
    "The test did not run on both nodes at the same time, because one node was slow to start it.",
    pvefleet_step("Repeat the pre-checks", TaskCall("-H {nodes} cluster.preflight")),
    acceptable=True,
)

ACCEPTANCE_TEST_FAILS = Kind(
    "PFL-E-0036",
    "acceptance test failed",
    "The testinfra acceptance suite independently repeats some of the pre-checks.",
    pvefleet_step(
        "Show the results of the acceptance suite", TaskCall("-H {subject} cluster.preflight --with-testinfra")
    ),
    acceptable=True,
)

CLUSTER_MAY_EXIST = Kind(
    "PFL-E-0037",
    "cluster may already exist",
    "The membership of a node that hosts.toml lists for this cluster could not be read. A second cluster with the "
    "same name could not be distinguished from the first, and their nodes would take over each other's configuration.",
    manual_step(
        "accept this finding for that node", condition="If you know that {subject} has never been in a cluster"
    ),
    pvefleet_step(
        "check why the node could not be read", TaskCall("-H {subject} cluster.nodes"), condition="Otherwise"
    ),
    acceptable=True,
)

COROSYNC_VERSION_MISMATCH = Kind(
    "PFL-W-0038",
    "corosync versions differ",
    "The join works, but changes to corosync.conf are refused until all nodes run the same corosync version.",
    native_step("Update the packages on {node}", "apt update && apt full-upgrade", node="{node}"),
)

MEMBERS_LINK_DOWN = Kind(
    "PFL-W-0039",
    "corosync link between cluster members is down",
    "The remaining links carry the corosync traffic, so redundancy is reduced while the new node joins.",
    manual_step("Check the cable, switch port, address and firewall of {subject}"),
    pvefleet_step("Show the link states", TaskCall("cluster.links")),
)

TASKS_RUNNING = Kind(
    "PFL-W-0040",
    "tasks are running on the node",
    "/etc/pve is unavailable for a few seconds, and on a joining node it is replaced with the cluster's contents. "
    "Tasks that need /etc/pve will fail.",
    manual_step("Wait for the tasks to finish"),
    native_step("List them on {subject}", "pvenode task list --source active", node="{subject}"),
)

PACKET_LOSS = Kind(
    "PFL-W-0041",
    "packet loss on a corosync link",
    "Corosync retransmits lost packets, and declares a node failed if packets are lost too often.",
    manual_step("Check the cable, switch port, duplex setting and load of {subject}"),
    _REPEAT_PRE_CHECKS,
    acceptable=True,
)
