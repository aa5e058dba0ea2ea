"""Findings about failing over the guests of a node that is down."""

from pvefleet.core.advice import NextStep, accept_step, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall


def _failover_accepting(code: str, text: str = "", *, condition: str = "") -> NextStep:
    return pvefleet_step(text, TaskCall("guest.failover {lost}").accepting(f"{code}:{{subject}}"), condition=condition)


FAILED_NODE_STILL_RUNNING = Kind(
    "FOV-E-0001",
    "the node to fail over is still running",
    "If a guest is started on another node while its own node still runs it, two instances use the same addresses and "
    "write different data that cannot be merged.",
    manual_step("use guest.migrate", condition="To move guests off a working node"),
    pvefleet_step("Show the signs of life", TaskCall("node.evidence {subject}")),
    pvefleet_step("power it off first", TaskCall("node.power {subject} off"), condition="If the node is faulty"),
)

FAILED_NODE_NOT_CHECKED = Kind(
    "FOV-E-0002",
    "the node could not be checked for signs of life",
    "The node is missing from the corosync nodelist or from hosts.toml, so it cannot be confirmed down.",
    pvefleet_step("Show what is missing", TaskCall("node.evidence {subject}")),
)

NO_QUORUM = Kind(
    "FOV-E-0003",
    "the cluster is not quorate",
    "Without quorum, guest configurations cannot be moved and guests cannot be started.",
    manual_step("Bring another node back online"),
    pvefleet_step(
        "lower the expected votes", TaskCall("cluster.expected {votes}"), condition="If that is not possible"
    ),
)

NODES_DISAGREE = Kind(
    "FOV-E-0004",
    "the nodes disagree on membership or guest ownership",
    "The nodes report different corosync members or different owners for the same guests. The cluster is split, or it "
    "has just rejoined and pmxcfs is still synchronizing.",
    manual_step("Retry in ten seconds"),
    manual_step("reconnect its partitions first", condition="If the cluster is split"),
    pvefleet_step("Check the cluster", TaskCall("cluster.status")),
)

DATA_LOSS_EXCEEDS_RPO = Kind(
    "FOV-W-0010",
    "a guest's data loss would exceed the RPO",
    "The newest usable replica is, or may be, older than rpo_seconds in hosts.toml. If the node was only isolated at "
    "first, its guests kept writing until it was powered off.",
    manual_step("consider repairing the node instead", condition="If the failed node's disks are intact"),
    manual_step("repeat your command with --died TIME", condition="If you know when the node was powered off"),
    _failover_accepting("FOV-W-0010", condition="To accept the data loss instead"),
    acceptable=True,
)

REPLICA_MODIFIED = Kind(
    "FOV-W-0011",
    "a guest's replica was modified",
    "Something other than the guest has written to the replica, such as an interrupted live migration, or a "
    "replication has overwritten only some of the disks on which the guest once ran. The failover rolls the disks back "
    "to the replication snapshot, which discards these changes.",
    manual_step("Inspect the replica's volumes first"),
    manual_step("disable its job to that node, and the failover keeps the changes", condition="If the guest ran there"),
    _failover_accepting("FOV-W-0011", condition="To discard the changes"),
    acceptable=True,
)

BACKUP_IS_NEWER = Kind(
    "FOV-W-0033",
    "a backup is newer than every copy on the remaining nodes",
    "The guest would start from old or salvaged disks, or from a replica that has not been updated for over a day.",
    pvefleet_step("Restore the backup", TaskCall("guest.restore {subject}")),
    _failover_accepting("FOV-W-0033", condition="To use the older disks instead"),
    acceptable=True,
)

NO_CAPACITY_FOR_GUEST = Kind(
    "FOV-W-0012",
    "not enough capacity for a guest",
    "The nodes that have a replica do not have enough free memory for all the guests that would move to them, or "
    "their ZFS pool is nearly full.",
    manual_step("Shut down less important guests, or select fewer guests with --guests"),
    _failover_accepting("FOV-W-0012", condition="To fail over the guest anyway"),
    acceptable=True,
)

DEVICE_OF_FAILED_NODE = Kind(
    "FOV-W-0013",
    "a guest uses a device of the failed node",
    "The guest cannot start on another node with its current configuration.",
    _failover_accepting("FOV-W-0013", "Move the guest without starting it, and then edit its configuration"),
    acceptable=True,
)

HA_NOT_RECOVERING = Kind(
    "FOV-W-0014",
    "HA is not recovering an HA resource",
    "HA normally recovers this guest. However, HA is disarmed, no CRM is active, or the HA resource is disabled, in "
    "the error state, frozen or has no eligible node.",
    pvefleet_step("Check why HA does not act", TaskCall("ha.status")),
    _failover_accepting(
        "FOV-W-0014", "set the HA resource to ignored and fail over the guest without HA", condition="Alternatively"
    ),
    acceptable=True,
)

REPLICA_TIMES_DIFFER = Kind(
    "FOV-I-0015",
    "the guests' replicas are from different points in time",
    "Each guest loses the data written after its own last replication. An application that spans several guests may "
    "become inconsistent: for example, a web shop has an order that is missing from its database.",
    manual_step("check first the guests that depend on each other", condition="After the failover"),
    pvefleet_step("Show the age of each replica", TaskCall("replication.status")),
)

CONFIG_REFERS_TO_FAILED_NODE = Kind(
    "FOV-I-0016",
    "the cluster configuration still refers to the failed node",
    "A failover does not change backup jobs, storages or HA rules that refer to the failed node.",
    manual_step("Edit any entry that is needed before the node returns"),
    pvefleet_step("The commands are listed by", TaskCall("cluster.remove {subject} --dead --plan")),
)

UNREPLICATED_DATA = Kind(
    "FOV-W-0020",
    "a node has unreplicated data of a guest",
    "The guest ran on this node until the node failed. The next replication to the node, including the one that "
    "starts a migration, overwrites the old disks and their unreplicated data. HA starts such a migration by itself "
    "for a failback, for load balancing, or to empty a node in maintenance mode, even if the job is disabled. The old "
    "disks of a guest that was restored from a backup and has no job are not overwritten, but after its return they "
    "can be deleted together with the guest.",
    accept_step("FOV-W-0020:{subject}", condition="To discard the data"),
    pvefleet_step(
        "rename the old disks first",
        TaskCall("guest.salvage --node {node} --guests {subject}"),
        condition="To keep the data",
    ),
    acceptable=True,
    per_subject=True,
)

REPLICA_DATED_AFTER_FAILURE = Kind(
    "FOV-W-0021",
    "a replica's timestamp is later than the node's failure",
    "The failed node's clock was ahead, and replication snapshots are named by that clock. The replicas are older "
    "than their timestamps suggest, by an unknown amount.",
    remark("Each replication run logs in to the target node"),
    remark(
        "If the target's clock is correct, the replica is no newer than the last login from {lost}, and may be older"
    ),
    native_step("Look up that login on the target", "journalctl -u ssh", node=""),
    _failover_accepting("FOV-W-0021", condition="To accept the data loss"),
    acceptable=True,
)

NO_CAPACITY_AT_NEWEST_REPLICA = Kind(
    "FOV-W-0022",
    "the node with a guest's newest replica has no capacity",
    "Another node has capacity, but its replica is much older. All data written between the two replicas would be "
    "lost.",
    manual_step("Free up capacity on the node with the newest replica"),
    accept_step("FOV-W-0012:{subject}", condition="To use that node anyway with --to NODE"),
    _failover_accepting("FOV-W-0022", condition="To use the older replica"),
    acceptable=True,
)

NODE_MAY_HAVE_KEPT_RUNNING = Kind(
    "FOV-I-0023",
    "the node may have kept running after it left the cluster",
    "The other nodes only know when the node left the corosync membership. If it was isolated rather than down, its "
    "guests kept writing until it was powered off, and that data is lost as well.",
    remark("No action is needed, because the plan shows the worst case"),
    pvefleet_step(
        "replace TIME with that time, such as 03:10, to calculate the data loss up to that minute",
        TaskCall("guest.failover {subject} --died TIME --plan"),
        condition="If you know when the node was powered off",
    ),
    routine=True,
)

MEMBER_UNREACHABLE = Kind(
    "FOV-W-0024",
    "a cluster member is unreachable",
    "The node is a corosync member but does not respond over SSH. It may already be running one of the guests, or "
    "have a newer replica than the one in the plan.",
    pvefleet_step("Check why the node is unreachable", TaskCall("cluster.nodes")),
    native_step("List the VMs at the console, on {subject}", "qm list", node="{subject}"),
    _failover_accepting("FOV-W-0024", condition="To continue without the node"),
    acceptable=True,
)

DISK_TIMES_DIFFER = Kind(
    "FOV-W-0025",
    "a guest's disks are from different points in time",
    "The guest's disks on shared storage are current, but its replicated disks lack the latest writes. A database or "
    "volume group that spans both kinds of disk becomes inconsistent.",
    manual_step("Check which data is on each disk"),
    _failover_accepting("FOV-W-0025", condition="If the disks are independent of each other"),
    acceptable=True,
)

TARGET_NOT_VERIFIED = Kind(
    "FOV-W-0026",
    "it is unknown whether a node can run the guest",
    "A query on the node timed out, failed or is missing from the recording, so the guest's requirements could not be "
    "checked on that node. This does not mean that the guest cannot move. If the node's ZFS replicas could not be "
    "read, the node may hold a newer replica than the one in the plan.",
    manual_step("Run the command again"),
    accept_step("FOV-W-0026:{subject}", condition="To move the guests without the check"),
    pvefleet_step("", TaskCall("cluster.check"), condition="To find out why the query fails"),
    acceptable=True,
)

MIGRATION_FACTS_UNREAD = Kind(
    "FOV-E-0027",
    "information required for a migration could not be read",
    "Without this information it is unknown whether the guest can leave its node safely. The guest is neither "
    "migrated nor shut down.",
    manual_step("Run the command again"),
    pvefleet_step("check the nodes", TaskCall("cluster.status"), condition="If the read fails again"),
)

FILE_MISSING_ON_TARGET = Kind(
    "FOV-W-0028",
    "a file that the guest needs is missing on the target",
    "The guest does not start without its hookscript, its cloud-init snippets and the sources of its lxc.mount.entry "
    "lines. Replication does not copy them.",
    manual_step("Put the file on the target and run the command again"),
    _failover_accepting("FOV-W-0028", condition="To move the guest and leave it stopped"),
    acceptable=True,
)

KEY_NOT_LOADED = Kind(
    "FOV-W-0029",
    "the encryption key of a guest's replica is not loaded",
    "The replica is in an encrypted ZFS dataset. The guest cannot start until the key is loaded on the target node.",
    manual_step("Load the key on the target with zfs load-key -a, and run the command again"),
    _failover_accepting("FOV-W-0029", condition="To move the guest and leave it stopped"),
    acceptable=True,
)

REPLICA_IN_UNAVAILABLE_POOL = Kind(
    "FOV-W-0030",
    "an unavailable ZFS pool may have a newer replica",
    "The guest is also replicated to a node whose pool is suspended or not imported. The age of that replica is "
    "unknown.",
    manual_step("Make the pool available, and run the command again"),
    _failover_accepting("FOV-W-0030", condition="To use the other replica"),
    acceptable=True,
)

REPLICA_OF_UNKNOWN_GUEST = Kind(
    "FOV-W-0031",
    "a replica may belong to an earlier guest with the same VMID",
    "A replica remains when its guest is destroyed or its job is removed with --keep, and its name contains only the "
    "VMID. If the VMID was reused, the guest would start with another guest's disks.",
    manual_step("Check that the guest already existed at the time of the replica"),
    manual_step("restore the guest from a backup, or repair its node", condition="If it did not"),
    _failover_accepting("FOV-W-0031", condition="If the replica belongs to this guest"),
    acceptable=True,
    per_subject=True,
)

HOST_TUNING_NOT_CHECKED = Kind(
    "FOV-I-0032",
    "hardware settings of a VM were not checked on the target node",
    "The VM has a custom CPU model, a CPU affinity or huge pages. It may not start on a node that lacks the model's "
    "CPU flags, the listed CPUs, or enough huge pages.",
    native_step(
        "Compare the settings with the CPUs and huge pages on {subject}",
        "grep -m 1 ^flags /proc/cpuinfo; grep . /sys/devices/system/cpu/online /sys/kernel/mm/hugepages/*/free_*",
        node="{subject}",
    ),
)
