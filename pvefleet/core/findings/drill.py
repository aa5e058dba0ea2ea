"""Findings of a recovery drill: guests that could not be recovered, or not within the RPO and RTO."""

from pvefleet.core.advice import manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

REPEAT_DRILL = pvefleet_step("Then repeat the drill", TaskCall("runbook.drill --lost {node}"))

GUEST_WOULD_BE_LOST = Kind(
    "DRL-E-0001",
    "guest would be lost with its node or site",
    "No other node has access to the guest's disks, a replica of the disks, or a backup. For the loss of a site, the "
    "standby has no backup of the guest.",
    pvefleet_step(
        "Back up the guest to a storage that other nodes can access, or replicate it",
        TaskCall("replication.create {subject} {node}"),
    ),
)

RPO_EXCEEDED = Kind(
    "DRL-W-0002",
    "data loss would exceed the RPO",
    "The replica or backup from which the guest would be recovered is older than rpo_seconds in hosts.toml. For the "
    "loss of a site, the objective is backup_rpo_seconds.",
    manual_step("Replicate or back up the guest more often"),
    pvefleet_step("Check its replication jobs", TaskCall("replication.status {subject}")),
)

RPO_EXCEEDED_TWICE = Kind(
    "DRL-E-0003",
    "data loss would exceed twice the RPO",
    "The replica or backup from which the guest would be recovered is more than twice as old as rpo_seconds in "
    "hosts.toml. For the loss of a site, the objective is backup_rpo_seconds.",
    manual_step("Replicate or back up the guest more often"),
    pvefleet_step("Check its replication jobs", TaskCall("replication.status {subject}")),
)

RECOVERY_BLOCKED = Kind(
    "DRL-W-0004",
    "recovery of the guest is blocked or uncertain",
    "If the guest's node or site failed, an operator would have to remove a blocker or accept a risk before the guest "
    "could start, or the facts needed to predict the recovery could not be read.",
    manual_step("Remove the blocker, or repair the source that could not be read"),
    REPEAT_DRILL,
)

RTO_EXCEEDED = Kind(
    "DRL-W-0005",
    "recovery time would exceed the RTO",
    "Recovering the guest would take longer than rto_seconds in hosts.toml.",
    remark("Starting a replica is faster than restoring a backup"),
    pvefleet_step("Replicate the guest", TaskCall("replication.create {subject} {node}")),
)

BACKUPS_UNREAD = Kind(
    "DRL-W-0006",
    "backups could not be listed",
    "A backup storage did not respond. Guests may have newer backups than the drill shows.",
    native_step("Check the backup storages on {subject}", "pvesm status --content backup", node="{subject}"),
)

SITES_SHARE_BACKUP_STORAGE = Kind(
    "DRL-W-0007",
    "a backup job of the standby writes to the other cluster's backups",
    "Backups are identified by their VMID, and both clusters use the same VMIDs. The job can prune the other "
    "cluster's backups, and a restore can take the backup of the wrong guest.",
    manual_step("Let job {subject} write to a storage with its own directory or namespace"),
    native_step("List the backup jobs on {node}", "pvesh get /cluster/backup", node="{node}"),
)

STORAGE_LOST_WITH_NODE = Kind(
    "DRL-W-0008",
    "guests on other nodes would lose their storage with the node",
    "The node, or a guest that depends on the node, provides a shared storage. If the node fails, the disk I/O of "
    "every guest on that storage hangs or fails, and HA cannot help.",
    manual_step("Move the disks to a storage that depends on no single node, or back the guests up elsewhere"),
    REPEAT_DRILL,
)

NO_COPY_ELSEWHERE = Kind(
    "DRL-W-0009",
    "running guest has no copy outside its node",
    "No other node has access to the guest's disks, a replica of the disks, or a backup. The guest is lost if its "
    "node's disks fail. Guests in backup_exempt are not reported.",
    pvefleet_step("Replicate the guest, or back it up", TaskCall("replication.create {vmid} {node}")),
)

NODE_IS_NEEDED_FOR_QUORUM = Kind(
    "DRL-W-0010",
    "cluster would lose quorum with one node",
    "If this node failed, no guest could start on the other nodes, and those with HA resources would reset themselves.",
    pvefleet_step(
        "Add a node or a QDevice to provide the missing votes", TaskCall("cluster.qdevice-setup IP --install")
    ),
)

SURVIVAL_UNKNOWN = Kind(
    "DRL-W-0011",
    "it is unknown whether a guest would survive the loss of its node",
    "The replicas, backups or settings that decide how a running guest would be recovered could not be read.",
    manual_step("Repair the source that could not be read"),
    REPEAT_DRILL,
)
