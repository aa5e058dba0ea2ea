"""Nodes that are emptied, and rebooted or shut down; guests that HA is told to move."""

from pvefleet.findings.kind import Kind

GUESTS_CANNOT_LEAVE = Kind(
    "DRN-E-0001",
    "guests that run cannot leave the node",
    "The plan says for each what keeps it: a device or a file of its own node, a strict rule, another processor, no "
    "room, a backup. They would go down with the node, so nothing is moved at all.",
    "A backup has to end first. Images are taken out of drives, and what else cannot leave is shut down: fab "
    "node.drain {subject} --eject --stop-rest --plan",
)

HA_TAKES_NO_ORDERS = Kind(
    "DRN-E-0002",
    "HA takes no orders",
    "It is disarmed, or has no manager that reports. ha-manager exits 0 all the same, and the order is lost or waits "
    "for nobody knows how long.",
    "What is wrong with HA: fab ha.status",
)

REBOOT_COSTS_QUORUM = Kind(
    "DRN-W-0003",
    "without the node there is no quorum",
    "Two nodes without a QDevice that votes: for as long as one is down, the other cannot write to /etc/pve. Running "
    "guests run on; nothing can be started or changed.",
    "A QDevice has the vote that is missing: fab cluster.qdevice-setup IP --install",
    acceptable=True,
)

NODE_HAS_CEPH = Kind(
    "DRN-W-0004",
    "Ceph runs on the node, and cannot be judged",
    "Its monitors and OSDs go down with the node. Ceph gives no answer: nobody knows whether it can spare them, nor "
    "whether it is well again afterwards.",
    "Without a quorum of its monitors, or without a manager, it says nothing. What it says, on {subject}: ceph -s",
    acceptable=True,
)

STANDS_ON_NODE = Kind(
    "DRN-E-0005",
    "this command runs on the node itself",
    "It would go down with the node, and nobody would see it come back.",
    "Type it on another machine: fab node.reboot {subject}",
)

GUESTS_GO_ALONG = Kind(
    "DRN-I-0006",
    "other guests go along",
    "A rule keeps them together: HA moves all of them, one after another.",
    "The rule that keeps them together: fab ha.rules",
)

GUEST_IN_THE_WAY = Kind(
    "DRN-E-0007",
    "a guest is in the way",
    "A rule keeps the two apart, and the other one is on that node. ha-manager exits 0 or not; HA refuses it in any "
    "case, and only its journal says so.",
    "Choose another node, or move the other guest first. Who is where: fab ha.rules",
)

HA_WOULD_MOVE_IT_BACK = Kind(
    "DRN-W-0008",
    "HA would move the guest back",
    "A rule or a group wants it elsewhere: HA carries the order out, and moves the guest away again in its next round.",
    "Choose a node that its rules prefer. Or have it stay where it is put: fab ha.set {guest} --failback=no",
    acceptable=True,
)

MIGRATION_WOULD_FAIL = Kind(
    "DRN-W-0009",
    "the guest would not get there, or not run there",
    "HA looks neither at disks and devices, nor at free memory. It begins the migration, and where that fails, leaves "
    "the guest where it was; one that it has shut down for it is started again.",
    "Mend what keeps it. Whether another node could take it: fab node.drain {node} --plan",
    acceptable=True,
)
