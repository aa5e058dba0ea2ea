"""Findings about removing a node from the cluster."""

from pvefleet.core.advice import manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

NODE_NOT_IN_CLUSTER = Kind(
    "REM-E-0001",
    "node is not in the cluster",
    "Neither the corosync nodelist nor /etc/pve refers to the node. The node was already removed or has never joined.",
    manual_step("Remove {subject} from hosts.toml"),
    pvefleet_step("Then check the remaining nodes", TaskCall("cluster.nodes")),
)

LEAVING_NODE_HAS_GUESTS = Kind(
    "REM-E-0002",
    "node to be removed still has guests",
    "The cluster would lose these guests: their configurations stay in the directory of the removed node, and their "
    "local disks leave with the node.",
    pvefleet_step("Migrate the guests, and then repeat the removal", TaskCall("guest.migrate @node-{subject}")),
)

LEAVING_NODE_IS_REPLICA_TARGET = Kind(
    "REM-E-0003",
    "node to be removed is a replication target",
    "A replication job cannot be deleted cleanly after its target node has left the cluster. Note that migrating a "
    "replicated guest to its target reverses the job, which then replicates to the previous node.",
    pvefleet_step("Delete each of these replication jobs first", TaskCall("replication.delete {job}")),
)

CEPH_ON_LEAVING_NODE = Kind(
    "REM-E-0004",
    "node to be removed runs Ceph services",
    "The Ceph cluster depends on the node's monitors and OSDs, and pvecm delnode does not check for them.",
    manual_step(
        "Remove Ceph from the node in this order: mark its OSDs out, wait for HEALTH_OK, destroy its OSDs, monitor "
        "and manager (pveceph osd destroy, mon destroy, mgr destroy), and remove it from the CRUSH map (ceph osd "
        "crush remove {name})"
    ),
    native_step("Start on {subject}", "ceph osd out $(ceph osd ls-tree {name})", node="{subject}"),
)

CONFIG_REFERS_TO_LEAVING_NODE = Kind(
    "REM-W-0005",
    "cluster configuration refers to the node to be removed",
    "These settings are not changed: the removal deletes only the node's directory and SSH keys from /etc/pve.",
    manual_step("Change the settings with the commands listed here, before or after the removal"),
    native_step(
        "Search for remaining references on {node}", "grep -rlw {name} /etc/pve --include=*.cfg", node="{node}"
    ),
)

MUST_NOT_BOOT_AGAIN = Kind(
    "REM-W-0006",
    "removed node must not boot with its current installation",
    "A removed node still has the cluster's corosync key, configuration and a copy of /etc/pve. If the node boots, it "
    "tries to contact the cluster, with HA, replication and shared storage still configured.",
    manual_step("Keep {subject} powered off"),
    pvefleet_step(
        "wipe its disk, or boot it and remove its cluster configuration",
        TaskCall("-H {subject} cluster.reset"),
        condition="Before you reuse the node",
    ),
)

POWER_OFF_UNVERIFIABLE = Kind(
    "REM-E-0007",
    "power-off of the node cannot be verified",
    "A node must be powered off before it is removed, and hosts.toml lists no management controller (BMC) that could "
    "confirm its power state.",
    manual_step("Shut down {subject}, and check yourself that it is powered off"),
    pvefleet_step("Then remove the node", TaskCall("cluster.remove {subject} --dead")),
)

LEAVING_NODE_UNREACHABLE = Kind(
    "REM-E-0008",
    "node to be removed is unreachable or offline",
    "The node is unreachable or not in the corosync membership, so it cannot be shut down in a controlled way.",
    pvefleet_step(
        "remove it as a dead node",
        TaskCall("cluster.remove {subject} --dead"),
        condition="If {subject} is permanently down",
    ),
)

NODE_NOT_DEAD = Kind(
    "REM-E-0009",
    "node given with --dead is running",
    "The node is still active in the cluster. The --dead option is only for nodes that are down.",
    pvefleet_step("Remove the node without --dead", TaskCall("cluster.remove {subject}")),
)

GUESTS_REMAIN_ON_REMOVED_NODE = Kind(
    "REM-W-0010",
    "guests remain assigned to the removed node",
    "The guest configurations are kept in the directory of the removed node. HA recovers HA guests after it has "
    "fenced the node; the other guests cannot be started from that directory.",
    remark(
        "After the removal, you would have to move each guest configuration manually (mv -n within /etc/pve/nodes) to "
        "a node that has its disks"
    ),
    pvefleet_step("Fail over the guests first", TaskCall("guest.failover {subject}")),
)

QDEVICE_REMOVED_WITH_NODE = Kind(
    "REM-W-0011",
    "QDevice must be removed with the node",
    "Proxmox VE requires the QDevice to be removed whenever the number of nodes changes, because its votes are "
    "calculated for that number. If you remove a running node and an even number of nodes remains, the QDevice is set "
    "up again automatically. The QDevice cannot be removed while any node is offline.",
    pvefleet_step(
        "set up the QDevice again afterwards",
        TaskCall("cluster.qdevice-setup {server}"),
        condition="If you remove dead nodes and an even number of nodes remains",
    ),
)

NODE_WOULD_MISS_CHANGE = Kind(
    "REM-W-0012",
    "offline node would miss the nodelist change",
    "The offline node would keep an outdated nodelist, so its corosync would exit immediately after starting.",
    manual_step("Wait until {subject} is back online"),
    manual_step("accept this finding", condition="Alternatively"),
    pvefleet_step(
        "update its corosync.conf",
        TaskCall("cluster.refresh-node {subject}"),
        condition="When {subject} is reachable again after the removal",
    ),
    acceptable=True,
)

NO_MEMBER_WOULD_REMAIN = Kind(
    "REM-E-0013",
    "no cluster member would remain",
    "The last node of a cluster cannot be removed from it.",
    pvefleet_step("reset it", TaskCall("-H {subject} cluster.reset"), condition="To make {subject} a standalone node"),
)

REMAINING_NODE_WOULD_SELF_FENCE = Kind(
    "REM-E-0014",
    "remaining node would self-fence during the removal",
    "The remaining nodes are not quorate from the time the node is powered off until it is removed from the nodelist. "
    "A node with an armed HA watchdog resets itself during that time.",
    manual_step("Disarm HA before the removal, and arm it again afterwards with ha.arm"),
    pvefleet_step("Disarm HA", TaskCall("ha.disarm")),
)

CEPH_MAY_NEED_NODE = Kind(
    "REM-W-0015",
    "Ceph may still depend on the dead node",
    "The cluster uses Ceph, and the Ceph services of a dead node cannot be read. Removing the node from Proxmox VE "
    "leaves its OSDs and monitor in the Ceph maps, and the node in the CRUSH map.",
    manual_step("run the commands listed here on a remaining node", condition="After the removal"),
    manual_step("Wait for HEALTH_OK before you purge an OSD"),
    native_step("List the OSDs on {node}", "ceph osd tree", node="{node}"),
)

DEAD_NODE_HAS_LAST_DATA = Kind(
    "REM-W-0016",
    "dead node may hold the only data of other nodes' guests",
    "The dead node held replicas of these guests, and their disks were not found on any reachable node.",
    remark(
        "Do not wipe or discard the disks of {subject} until these guests are running again, even if you reinstall or "
        "retire the node"
    ),
    pvefleet_step("Check their replicas", TaskCall("replication.status")),
)
