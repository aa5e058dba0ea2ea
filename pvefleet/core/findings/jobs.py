"""Findings about changes to replication jobs: blockers, and risks that an operator may accept."""

from pvefleet.core.advice import accept_step, manual_step, native_step, pvefleet_step
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

NOTHING_TO_REPLICATE = Kind(
    "JOB-E-0001",
    "guest has no volumes to replicate",
    "Only volumes on local ZFS storage can be replicated. The guest has none, or all are excluded with replicate=0.",
    manual_step("Move the guest's disks to a ZFS storage"),
    native_step("List its disks on {node}", "{change}", node="{node}"),
)

TARGET_WITHOUT_STORAGE = Kind(
    "JOB-E-0002",
    "storage is not available on the replication target",
    "Replication requires a storage and a ZFS pool of the same name on the target node. Proxmox VE creates the job "
    "without them, but every run fails.",
    manual_step("Create the pool on the target node, or add the node to the storage in storage.cfg"),
    native_step("Check both on {subject}", "zpool list; pvesm status", node="{subject}"),
)

NO_SPACE_FOR_REPLICAS = Kind(
    "JOB-E-0003",
    "not enough space for the replicas on the target",
    "The first run sends all data, including snapshots, and reserves as much space as on the source. A full pool "
    "stops everything else that writes to it. As for a migration, 5% of the pool must stay free after each new disk "
    "has grown by 5%.",
    manual_step("Choose another node, or free up space"),
    native_step("Show the usage on {subject}", "zfs list -o name,used,available -S used", node="{subject}"),
    acceptable=True,
)

TARGET_HAS_OTHER_VOLUME = Kind(
    "JOB-E-0004",
    "replication target has an unrelated volume of the same name",
    "The volume on the target shares no snapshot with the guest's volume, so every run fails with 'No common base "
    "snapshot'.",
    manual_step("Check what the volume contains"),
    native_step("Then rename it on {node}", "zfs rename {dataset} {aside}", node="{node}"),
)

REPLICATION_OVERWRITES_DATA = Kind(
    "JOB-E-0005",
    "next replication would overwrite data on the target",
    "The target has data or snapshots that the source does not have, because the guest ran on the target or that "
    "replica was newer. A run rolls the target back to the last common snapshot, and the rest is lost permanently. "
    "pvefleet finds writes through the ZFS property 'written'. For a container, reading files or mounting an encrypted "
    "dataset also counts as written. If the property is not 0, the plan therefore searches the replica for a file "
    "whose ctime is later than the last replication snapshot. The search writes nothing and relies on synchronized "
    "clocks. It stops after 4 seconds per node, or later on an overloaded node. "
    "In two cases, real changes cannot be ruled out, and the evidence gives the written size and its possible harmless "
    "causes. First, the search is incomplete if the replica is too large, unmounted or locked. If the job is enabled, "
    "a failover then uses the replica as it is, with a note. Second, the guest may have run on the target if the job "
    "is disabled, or has never succeeded from the guest's current node.",
    accept_step("JOB-E-0005:{subject}", condition="To discard the data"),
    pvefleet_step(
        "first salvage it", TaskCall("guest.salvage --node {node} --guests {guest}"), condition="To keep the data"
    ),
    acceptable=True,
    per_subject=True,
)

REPLICATION_CHECKS_INCOMPLETE = Kind(
    "JOB-W-0006",
    "replication pre-checks could not be completed",
    "The guest's configuration or a node's ZFS pools could not be read. It is unknown whether the target has the "
    "storage and enough space, and whether data on the target would be overwritten.",
    manual_step("Make the node readable first"),
    accept_step("JOB-W-0006:{subject}", condition="To continue without the checks"),
    pvefleet_step("Check the nodes", TaskCall("cluster.nodes")),
    acceptable=True,
)

JOB_SCHEDULE = Kind(
    "JOB-I-0007",
    "next runs of the replication job",
    "The next three runs are shown in the time zone of the guest's node.",
    pvefleet_step("Explain the schedule and show more runs", TaskCall("replication.explain-schedule {schedule}")),
)

JOB_CANNOT_BE_REMOVED_NOW = Kind(
    "JOB-E-0008",
    "replication job cannot be removed now",
    "The scheduler on the guest's node removes a job and its replica. Without that node or the target node, the job "
    "would stay marked for removal indefinitely.",
    manual_step("Bring the node back online"),
    manual_step("use --keep to keep the replica", condition="If only the target is offline"),
    pvefleet_step(
        "", TaskCall("replication.delete {subject} --forget"), condition="To remove the job without any cleanup"
    ),
)

JOB_REMOVAL_EFFECT = Kind(
    "JOB-I-0009",
    "effect of the job's removal on its replica",
    "Removing a replication job also deletes its replica, unless --keep or --forget is given.",
    pvefleet_step("List all replicas", TaskCall("replication.status")),
)

JOB_CANNOT_RUN_NOW = Kind(
    "JOB-E-0010",
    "replication job cannot run now",
    "The job is disabled or being removed, its target is offline, or the guest's node is not quorate. The scheduler "
    "skips such a job without a message. A job also cannot run if a storage of the guest is not enabled on both "
    "nodes, or if the target lacks the base volume of a linked clone.",
    pvefleet_step("Check the state of the job", TaskCall("replication.status")),
)

JOBS_NOT_DECLARED = Kind(
    "JOB-I-0011",
    "replication jobs are not declared in the file",
    "The file given to replication.apply does not declare these jobs. They are left unchanged.",
    manual_step("Add the jobs to the file, or use --prune to delete them and their replicas"),
    pvefleet_step("List the jobs", TaskCall("replication.list")),
)

LAST_COPY_WOULD_BE_DELETED = Kind(
    "JOB-E-0012",
    "the last copy of a guest's data would be deleted",
    "No other node is confirmed to have this state of the guest's disks: the other nodes lack the disks, could not "
    "be read, or have older or different data. pvefleet never deletes the last copy, even with --accept.",
    pvefleet_step(
        "Bring back the node that could not be read, or start the guest from its replica with the command shown by",
        TaskCall("replication.status --guests {subject}"),
    ),
)

ENCRYPTED_DISK_NOT_REPLICABLE = Kind(
    "JOB-E-0013",
    "encrypted disk cannot be replicated",
    "With libpve-storage-perl older than 9.1.3, a source node cannot send a disk from an encrypted ZFS dataset, so "
    "every run fails. A target node with such a version may store the disk unencrypted.",
    manual_step("Upgrade both {source} and {target}"),
    native_step("Run on each node, starting on {target}", "apt update && apt full-upgrade", node="{target}"),
)

SNAPSHOT_DELETIONS_PENDING = Kind(
    "JOB-I-0014",
    "next replication removes deleted snapshots from the target",
    "These snapshots are older than the last replication, and the guest no longer has them. Replication applies "
    "their deletion to the replica.",
    pvefleet_step("List the snapshots that the guest keeps", TaskCall("snapshot.list {guest}")),
)
