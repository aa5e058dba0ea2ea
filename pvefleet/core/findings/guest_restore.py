"""Findings about restoring guests from backups."""

from pvefleet.core.advice import accept_step, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

ORIGINAL_MAY_RUN = Kind(
    "GRS-E-0001",
    "the guest to restore may still be running",
    "The original and the restored guest would use the same VMID and addresses. The original must be stopped and have "
    "no running task, or its node must be confirmed down.",
    manual_step("add --as ID", condition="To restore a copy beside the original"),
    pvefleet_step("stop it first", TaskCall("guest.shutdown {subject}"), condition="To replace the original"),
)

NO_BACKUP = Kind(
    "GRS-E-0002",
    "no backup of the guest was found",
    "No backup storage that could be listed has a backup of this VMID, or all of its backups are newer than --before.",
    manual_step("Check that the backup storage is enabled and active"),
    manual_step(
        "destroy it, or end its hold with guest.start {subject} --discard", condition="If a held guest is lost"
    ),
    pvefleet_step("List the backups", TaskCall("guest.backups {subject}")),
)

BACKUP_UNREADABLE = Kind(
    "GRS-E-0003",
    "the backup is damaged or cannot be read",
    "The guest's configuration could not be extracted from the backup, or the backup has failed its verification on "
    "Proxmox Backup Server.",
    manual_step("Choose an older backup with --before"),
    pvefleet_step("List the backups", TaskCall("guest.backups {subject}")),
)

KEY_MISSING = Kind(
    "GRS-E-0004",
    "the encryption key of the backup is missing",
    "The backup is encrypted, and the storage has no key or a different one. Without the key, the backup cannot be "
    "restored. If the storage had a master-pubkey, the backup holds a copy of the key, which the private master key "
    "decrypts.",
    manual_step(
        "copy the key to that file from your export, or from a cluster backup with secrets",
        condition="Only if {file} does not exist",
    ),
    manual_step(
        "recover the key from the backup with the private master key, as the Proxmox Backup Server manual describes",
        condition="If no copy of the key is left, but the storage had a master-pubkey",
    ),
    pvefleet_step("Then check the backups", TaskCall("guest.backups {subject}")),
)

VMID_IN_USE = Kind(
    "GRS-E-0005",
    "the VMID for the copy is in use",
    "A guest has this VMID, or a former guest has left volumes, an HA resource or a replication job that the copy "
    "would inherit.",
    manual_step("Pass another VMID to --as"),
    pvefleet_step("List the VMIDs that are in use", TaskCall("guest.list")),
)

VMID_NOT_ALLOWED = Kind(
    "GRS-E-0022",
    "the cluster does not allow the VMID",
    "With enforce=1 in the datacenter option next-id, Proxmox VE refuses a new guest outside the configured range. "
    "With unique=1 as well, it refuses a VMID that was used before, even for a restore of the same guest. "
    "A restore test uses the VMID 1000000 + VMID. For --test, pass --as, or raise 'upper' in next-id to 2000000.",
    remark("A copy or a test can use an allowed VMID with --as"),
    native_step(
        "Suspend the rule until the restore has ended, on {node}",
        "pvesh set /cluster/options --next-id {option}",
        node="{node}",
    ),
)

VOLUME_IS_REPLICA = Kind(
    "GRS-E-0023",
    "another tool replicates to a volume of this VMID",
    "The restored disk would get the name of a replica of pve-zsync, syncoid or zrepl. These tools do not check for a "
    "running guest, so their next run could overwrite the disk.",
    manual_step("add --as ID", condition="To leave the replica alone"),
    manual_step(
        "disable the job of {tool}, and move {dataset} out of the storage with zfs rename",
        condition="If the guest must have this VMID",
    ),
    native_step("List the replica's snapshots on {node}", "zfs list -t snapshot {dataset}", node="{node}"),
)

NO_TARGET = Kind(
    "GRS-E-0006",
    "no node can restore the backup",
    "The target node must be quorate, be able to read the backup, and have an active storage for each disk. A backup "
    "from another cluster often names storages that do not exist here. "
    "A storage that hangs blocks only a restore to that storage. It delays the plan by up to 20 seconds.",
    manual_step("Choose a storage with --storage, or a node with --to"),
    pvefleet_step("Show which nodes can read the backup", TaskCall("guest.backups {subject}")),
)

BACKUP_OF_OTHER_GUEST = Kind(
    "GRS-W-0010",
    "the backup may belong to a different guest",
    "The backup has a different type, SMBIOS UUID, MAC address or name than the guest or, if the guest was deleted, "
    "than its previous backup. The VMID was reused, or another cluster writes to the same backup storage. "
    "From Proxmox VE 9.3, the guest's uid is compared too. A deleted guest has no configuration to compare, so a "
    "reused VMID is then detected only if an earlier backup differs.",
    manual_step("Choose another backup with --before or --archive"),
    accept_step("GRS-W-0010:{subject}", condition="If it is the right backup"),
    pvefleet_step("List the backups", TaskCall("guest.backups {subject}")),
    acceptable=True,
    per_subject=True,
)

TARGET_STORAGE_FULL = Kind(
    "GRS-W-0011",
    "the target storage is too full for the restored disks",
    "The old disks are kept, so the restored disks need additional space. Thick storage needs their full size, and "
    "thin storage at least the size of the data, if that is known. A full thin pool also stops the other guests on it.",
    manual_step("Free some space, or choose another storage with --storage"),
    accept_step("GRS-W-0011:{subject}", condition="If the data will fit"),
    native_step("Check the usage on {node}", "pvesm status", node="{node}"),
    acceptable=True,
)

BACKUP_STORAGE_UNLISTED = Kind(
    "GRS-W-0012",
    "a backup storage could not be listed",
    "The storage may hold newer backups than those in the plan.",
    manual_step("Repair the storage, or accept the risk"),
    pvefleet_step("Show the backups that were found", TaskCall("guest.backups")),
    acceptable=True,
)

MEMBER_NOT_CHECKED = Kind(
    "GRS-W-0013",
    "a cluster member is unreachable during a restore",
    "The node may be running one of the guests, and may have newer backups or replicas. "
    "If a replication peer is down or its pmxcfs is stopped, the guest's replication job and HA resource stay held "
    "after the restore. A stopped pmxcfs on another node does not block a restore, as long as the nodes with a running "
    "pmxcfs have a majority of the votes.",
    manual_step("Restore access to the node, or accept the risk"),
    pvefleet_step("Check the nodes", TaskCall("cluster.nodes")),
    acceptable=True,
)

REPLICA_IS_NEWER = Kind(
    "GRS-W-0014",
    "a replica or a shared disk is newer than the backup",
    "Starting the guest from its replica, or from its disks on shared storage, loses less data, unless those are "
    "damaged. The restore keeps these volumes.",
    pvefleet_step(
        "",
        TaskCall("guest.switchover {subject} {node} --plan"),
        condition="To start the guest from the replica instead",
    ),
)

THIN_STORAGE_MAY_FILL = Kind(
    "GRS-W-0015",
    "the restored disks may fill a thin storage that running guests use",
    "The full size of the restored disks exceeds the free space, and a compressed backup does not show how much data "
    "it holds. If the storage fills up, the guests that run on it get I/O errors.",
    manual_step("Restore fewer guests at a time, choose another storage with --storage, or accept the risk"),
    native_step("Check the usage on {node}", "pvesm status", node="{node}"),
    acceptable=True,
)

BACKUP_JOB_PAUSED = Kind(
    "GRS-W-0016",
    "a backup job is disabled during the restore",
    "A job for a pool, or in vzdump.cron, cannot omit a single guest. It is disabled until the restore of a held "
    "guest has succeeded. Meanwhile, a copy of the job backs up its other guests.",
    pvefleet_step("check that no guest is still held", TaskCall("cluster.status"), condition="After the restore"),
)

HELD_GUEST_HAS_DISKS = Kind(
    "GRS-W-0017",
    "a held guest still has its disks",
    "The guest is held because its disks are incomplete or could not be proven current. Some of them exist, or their "
    "storage could not be listed, so they may be newer than the backup.",
    manual_step("restore it without --held", condition="To reset the guest to its backup anyway"),
    pvefleet_step("see what blocks its release", TaskCall("node.restore {node} --plan"), condition="To keep its disks"),
    acceptable=True,
    per_subject=True,
)

DELETED_GUESTS_SKIPPED = Kind(
    "GRS-I-0020",
    "deleted guests are not selected",
    "A guest without a configuration is restored only if the selector names its VMID, alone or in a range.",
    pvefleet_step("", TaskCall("guest.restore {guests} --plan"), condition="To restore them too"),
)

NODE_BACKUPS_UNLISTED = Kind(
    "GRS-I-0021",
    "the local backups of an unreachable node are not considered",
    "The node is unreachable, or its pmxcfs is not running. A local storage of the node may hold newer backups than "
    "those in the plan.",
    manual_step("bring the node back first", condition="To use them"),
    pvefleet_step("Check the nodes", TaskCall("cluster.nodes")),
)
