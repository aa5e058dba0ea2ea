"""Findings of the pre-checks for creating, deleting and rolling back snapshots."""

from __future__ import annotations

from pvefleet.core.advice import accept_step, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

TEMPLATES_SKIPPED = Kind(
    "SNT-I-0001",
    "templates are skipped",
    "Snapshots cannot be taken of a template, because its disks no longer change.",
    manual_step("exclude the templates with -VMID in the selector", condition="To hide this notice"),
    pvefleet_step("List them", TaskCall("guest.list --guests {guests}")),
)

GUESTS_LOCKED_BY_TASK = Kind(
    "SNT-I-0002",
    "guests are locked by a running task",
    "Each of these guests is processed when its task has finished. The other guests are not delayed.",
    manual_step("Use --wait to set the timeout"),
    pvefleet_step("Show the locks", TaskCall("guest.list --guests {guests}")),
)

GUESTS_HAVE_STALE_LOCK = Kind(
    "SNT-W-0003",
    "guests have a stale lock",
    "The task that locked these guests is no longer running. The operation fails for them until the lock is "
    "removed. Other guests are not affected.",
    manual_step("Resume a hibernated VM (lock: suspended) with guest.resume"),
    pvefleet_step("Unlock each of the other guests", TaskCall("guest.unlock {guest}")),
)

NODES_UNREAD_OR_READ_ONLY = Kind(
    "SNT-W-0004",
    "guests are on an unreadable or read-only node",
    "The node could not be read, or its /etc/pve is read-only. Unless the node recovers soon, the operation fails "
    "for its guests. Other guests are not affected.",
    pvefleet_step(
        "Exclude the guests with -@node-NAME in the selector, or check their nodes", TaskCall("cluster.status")
    ),
)

SNAPSHOT_NEEDS_FORCE = Kind(
    "SNT-W-0006",
    "incomplete snapshot can only be deleted by force",
    "The snapshot may exist on all, some or none of the guest's disks. Proxmox VE deletes it only with --force 1, "
    "and then does not check whether it remains on the disks.",
    accept_step("SNT-W-0006:{subject}", condition="To force the deletion"),
    pvefleet_step("Afterwards, check for leftovers on the disks", TaskCall("snapshot.orphans")),
    acceptable=True,
)

DISKS_LACK_SNAPSHOT = Kind(
    "SNT-W-0007",
    "snapshot is in the guest's configuration but missing on a disk",
    "One cause is a failover to a replica that is older than the snapshot. A normal deletion fails on these "
    "disks and leaves the guest locked; a deletion with --force 1 succeeds.",
    accept_step("SNT-W-0007:{subject}", condition="To force the deletion"),
    pvefleet_step("Compare the disks with the configuration", TaskCall("snapshot.orphans")),
    acceptable=True,
)

REPLICATION_RUNS_FIRST = Kind(
    "SNT-I-0008",
    "replication runs before snapshots are deleted",
    "After a rollback, a replication job has lost its own snapshot and needs a guest snapshot as its base. Proxmox VE "
    "refuses to delete snapshots until the job has run.",
    remark("Nothing needs to be done; the job is run automatically"),
    pvefleet_step("Show the log of its last run", TaskCall("replication.log --job {subject}")),
    routine=True,
)

REPLICATION_BLOCKS_DELETION = Kind(
    "SNT-W-0009",
    "replication job blocks the deletion of snapshots",
    "The job has lost its own snapshot, so Proxmox VE refuses to delete the guest's snapshots until the job has "
    "run. The job cannot run at present, or its last run has failed.",
    pvefleet_step("Show why the job cannot run, and how to repair it", TaskCall("replication.status")),
    pvefleet_step("delete the job", TaskCall("replication.delete {subject}"), condition="Alternatively"),
)

LOCK_IS_NOT_STALE = Kind(
    "SNT-E-0010",
    "lock is not a stale task lock",
    "This lock records a state of the guest, such as hibernation. Without the lock, Proxmox VE would start the "
    "guest as if it had been shut down.",
    pvefleet_step("Resume the hibernated VM", TaskCall("guest.resume {subject}")),
)

LOCK_HELD_BY_TASK = Kind(
    "SNT-E-0011",
    "guest's lock is held by a running task",
    "Without the lock, two tasks could modify the same disks at the same time.",
    manual_step("Wait until the task has finished, or stop it"),
    native_step("List the tasks on {node}", "pvenode task list --source active --vmid {subject}", node="{node}"),
)

LOCK_USE_UNKNOWN = Kind(
    "SNT-E-0012",
    "unknown whether a task holds the guest's lock",
    "The task list of a node that may hold the lock could not be read.",
    pvefleet_step("Restore access to the node, or confirm that it is down", TaskCall("node.evidence {node}")),
)

ROLLBACK_INTERRUPTED = Kind(
    "SNT-W-0013",
    "snapshot rollback was interrupted",
    "Some of the guest's disks may have been rolled back and others not, so the disks may be inconsistent with each "
    "other.",
    manual_step("Repeat the rollback with snapshot.rollback, which also removes the lock"),
    accept_step("SNT-W-0013", condition="To remove only the lock"),
    pvefleet_step("List the snapshots of guest {subject}", TaskCall("snapshot.list --guests {subject}")),
    acceptable=True,
)

GUEST_NOT_LOCKED = Kind(
    "SNT-I-0014",
    "guest is not locked",
    "There is no lock to remove.",
    remark("Nothing needs to be done"),
    pvefleet_step("Show the guest", TaskCall("guest.list --guests {subject}")),
    routine=True,
)

ROLLBACK_STOPS_GUEST = Kind(
    "SNT-I-0015",
    "rollback stops the guest without a shutdown",
    "A rollback stops a running guest as if its power were cut. If the snapshot includes RAM, the guest resumes from "
    "that state. Otherwise it stays stopped, unless --start is given or HA starts it.",
    native_step(
        "shut it down first on {node}",
        "{program} shutdown {subject}",
        node="{node}",
        condition="If the guest needs a clean shutdown",
    ),
)

ROLLBACK_DELETES_SNAPSHOTS = Kind(
    "SNT-W-0016",
    "rollback deletes newer snapshots",
    "ZFS and snapshot volume chains can only roll back to the most recent snapshot of a disk. Newer snapshots are "
    "deleted first and cannot be recovered.",
    accept_step("SNT-W-0016:{subject}", condition="To delete them"),
    remark("Without that, only a rollback to {snapshot} is possible"),
    pvefleet_step("Compare the snapshots", TaskCall("snapshot.list {subject}")),
    acceptable=True,
)

UNMANAGED_SNAPSHOTS_BLOCK = Kind(
    "SNT-E-0017",
    "unmanaged ZFS snapshots block the rollback",
    "The disks have newer snapshots that are not in the guest's configuration: another tool created them, or they "
    "were left behind. ZFS can only roll back to the most recent snapshot.",
    manual_step("delete them with zfs destroy", condition="If no tool or operator needs these snapshots"),
    pvefleet_step("List these snapshots", TaskCall("snapshot.orphans --guests {subject}")),
)

ROLLBACK_IMPOSSIBLE = Kind(
    "SNT-E-0018",
    "cannot roll back to this snapshot",
    "The snapshot is incomplete, is missing on one of the guest's disks, or needs a storage that the node cannot use "
    "or that lacks the space for the rollback.",
    manual_step("Choose another snapshot"),
    pvefleet_step("List the snapshots", TaskCall("snapshot.list --guests {subject}")),
)

REPLICAS_ROLLED_BACK = Kind(
    "SNT-I-0019",
    "replicas are rolled back too",
    "Newer replication snapshots are deleted. The replication job is run after the rollback and brings the replica "
    "to the same state as the guest.",
    remark("Nothing needs to be done"),
    pvefleet_step("Check the replicas afterwards", TaskCall("replication.status")),
    routine=True,
)

REPLICA_NOT_ROLLED_BACK = Kind(
    "SNT-W-0020",
    "replica is not updated after the rollback",
    "The replication job cannot run, so the replica keeps the state from before the rollback, and the next run may "
    "find no common base snapshot.",
    manual_step("Repair the job after the rollback"),
    pvefleet_step("Find out why it cannot run", TaskCall("replication.status")),
)

STORAGE_NEARLY_FULL = Kind(
    "SNT-W-0021",
    "storage is nearly full",
    "A snapshot retains all data that is overwritten later. A full pool stops every guest on it.",
    manual_step("Free up space"),
    accept_step("SNT-W-0021:{subject}", condition="To take the snapshot anyway"),
    pvefleet_step("List old snapshots that could be deleted", TaskCall("snapshot.prune @all --keep-last 7")),
    acceptable=True,
)

ROLLBACK_WOULD_STOP_AND_FAIL = Kind(
    "SNT-E-0022",
    "rollback would stop the guest and then fail",
    "Proxmox VE stops the guest first, and only then finds that it cannot write the guest's configuration.",
    manual_step("Restore quorum on the guest's node first"),
    pvefleet_step("Check the cluster", TaskCall("cluster.status")),
)

SAVED_RAM_BREAKS_REPLICATION = Kind(
    "SNT-W-0023",
    "saving RAM would break the VM's replication",
    "The saved RAM is a separate volume that must be replicated too. It would be placed on a storage that does not "
    "support replication, so all later runs of the VM's replication jobs would fail.",
    accept_step("SNT-W-0023:{subject}", condition="To let replication fail"),
    native_step(
        "Omit --ram, or select a ZFS storage for the RAM on {node}",
        "qm set {subject} --vmstatestorage {storage}",
        node="{node}",
    ),
    acceptable=True,
)

VMS_PAUSE_DURING_DELETION = Kind(
    "SNT-I-0024",
    "VMs pause while their snapshots are deleted",
    "These VMs have qcow2 disks with internal snapshots. QEMU blocks a VM until the snapshot is deleted. The more "
    "data was written since the snapshot, the longer this takes.",
    manual_step("Delete the snapshots when the VMs are not in use, or exclude them with -VMID in the selector"),
    pvefleet_step("List them", TaskCall("guest.list --guests {guests}")),
)

FREE_SPACE_UNKNOWN = Kind(
    "SNT-W-0025",
    "free space of a storage is unknown",
    "On one node, pvesm status did not respond or reported the storage as inactive. A single unresponsive storage "
    "blocks the report for all of them. A new snapshot could fill the storage. For a rollback on LVM with "
    "saferemove, vgs did not respond. Without enough free space, that rollback leaves the VM without its disk.",
    accept_step("SNT-W-0025:{subject}", condition="To take the snapshot anyway"),
    native_step("Check the storages on {node}", "pvesm status", node="{node}"),
    acceptable=True,
)

SNAPSHOT_NAME_TAKEN = Kind(
    "SNT-W-0026",
    "snapshot name is already in use",
    "These guests keep their existing snapshot, taken at the time shown, and get no new one.",
    accept_step(
        "SNT-W-0026:{subject}",
        condition="To keep the existing snapshots, for example when you repeat a partly failed command",
    ),
    pvefleet_step(
        "choose another name, or have one generated", TaskCall("snapshot.create {guests} auto"), condition="Otherwise"
    ),
    acceptable=True,
)

SNAPSHOTS_UNKNOWN = Kind(
    "SNT-W-0027",
    "snapshots of some guests are unknown",
    "The configurations of these guests could not be read or parsed. None of their snapshots is deleted, regardless "
    "of the retention rules.",
    remark("You can still use qm delsnapshot or pct delsnapshot"),
    pvefleet_step("Show the problem with each guest", TaskCall("guest.list --guests {guests}")),
)

ROLLBACK_BLOCKERS_UNKNOWN = Kind(
    "SNT-E-0028",
    "unknown whether newer snapshots block the rollback",
    "The snapshots, holds, clones or bookmarks of the guest's disks could not be read, or their pool is unavailable. "
    "ZFS can only roll back to the most recent snapshot, and newer ones may exist.",
    native_step("Check the ZFS pools on {node}", "zpool status", node="{node}"),
)

HA_RESOURCES_UNKNOWN = Kind(
    "SNT-E-0029",
    "unknown whether the guest is an HA resource",
    "HA would start an HA resource in the middle of a rollback, so the resource is set to 'ignored' beforehand. The "
    "list of HA resources could not be read on any node.",
    pvefleet_step("Check the HA status", TaskCall("ha.status")),
)

GUESTS_WITHOUT_DISKS = Kind(
    "SNT-W-0030",
    "guests are skipped because their disks are missing",
    "The disks are missing on the guests' own nodes. The replicas on other nodes are the last copy of their data "
    "and snapshots, so none of these snapshots is deleted.",
    pvefleet_step("Show the command that starts each guest from its replica", TaskCall("replication.status")),
)

GUEST_WITHOUT_DISKS = Kind(
    "SNT-E-0031",
    "guest's disks are missing on its node",
    "There are no disks to roll back. Replicas on other nodes may be the last copy of the guest's data.",
    pvefleet_step(
        "Show the command that starts the guest from a replica, if one exists",
        TaskCall("replication.status --guests {subject}"),
    ),
)

SNAPSHOTS_UNSUPPORTED = Kind(
    "SNT-W-0032",
    "guests do not support snapshots",
    "Proxmox VE takes a snapshot only if all disks support it. These guests have a bind mount, a host device, a disk "
    "on a storage without snapshot support, or a device that prevents saving RAM. A storage may also be disabled, or "
    "a running VM's machine version too old for a volume chain. The snapshot fails for these guests. "
    "Other guests are not affected.",
    manual_step(
        "Exclude the guests with -VMID in the selector, or move the listed disk to ZFS, LVM-thin, Ceph or a qcow2 file"
    ),
    manual_step("omit --ram", condition="If RAM cannot be saved"),
    pvefleet_step("List the guests", TaskCall("guest.list --guests {guests}")),
    report_once=True,
)

SNAPSHOT_NAME_TAKEN_ON_DISK = Kind(
    "SNT-W-0033",
    "snapshot name is already in use on a disk",
    "The existing snapshot is not in the guest's configuration: it was left behind, or another tool created it. The "
    "new snapshot fails for these guests. Other guests are not affected.",
    manual_step("Choose another name, or use auto to generate one"),
    pvefleet_step(
        "check whether the existing snapshot can be deleted",
        TaskCall("snapshot.orphans --guests {guests}"),
        condition="Alternatively",
    ),
)

GUEST_INCOMPLETE = Kind(
    "SNT-W-0034",
    "guest is incomplete",
    "The task that was creating or destroying the guest was killed. Disks may be missing or only partly written. "
    "Without the lock, Proxmox VE would start the guest anyway.",
    remark("The guest must be created again. Its disks may be the only copy if the task was an import or a restore"),
    manual_step("destroy the guest", condition="After unlocking, and if you do not need its disks"),
    native_step("First list its disks on {node}", "{program} config {subject}", node="{node}"),
)

GUESTS_SKIPPED_STATUS_UNKNOWN = Kind(
    "SNT-I-0005",
    "guests with unknown status are skipped",
    "--only-running selects only guests that are known to be running.",
    manual_step("Select the guests by VMID without --only-running, or restore access to their nodes"),
    pvefleet_step("Check the nodes", TaskCall("cluster.nodes")),
)

SNAPSHOT_IN_USE = Kind(
    "SNT-E-0035",
    "snapshot has a ZFS hold or clone",
    "ZFS does not destroy such a snapshot, and Proxmox VE would leave it partly deleted. Backup tools hold the base of "
    "their next incremental transfer. Pruning skips a snapshot if a line of its description starts with 'keep'.",
    manual_step("Keep the snapshot if a backup tool needs the hold, or if the clone's data is needed"),
    native_step("release each listed hold on {node}", "zfs release {arguments}", node="{node}", condition="Otherwise"),
)

BOOKMARKS_BLOCK_ROLLBACK = Kind(
    "SNT-E-0036",
    "newer ZFS bookmarks block the rollback",
    "Proxmox VE would stop the guest, fail, and leave it locked. A bookmark contains no data, but tools such as "
    "syncoid and zrepl use it as the base of their next incremental transfer.",
    remark("The tool that created the bookmarks may need a full transfer after the rollback"),
    manual_step("delete each listed bookmark with zfs destroy", condition="If no tool needs them"),
    native_step("First review them on {node}", "zfs list -t bookmark -o name,creation {arguments}", node="{node}"),
)

REPLICA_SNAPSHOT_IN_USE = Kind(
    "SNT-W-0037",
    "snapshot has a ZFS hold or clone on a replica",
    "Replication deletes the snapshot on the replica too. If it cannot, ZFS renames the snapshot to recv-PID-N, and "
    "every run of the job fails until the hold or clone is removed.",
    accept_step("SNT-W-0037:{subject}", condition="To let replication fail"),
    manual_step("Keep the snapshot if a backup tool needs the hold, or if the clone's data is needed"),
    native_step("release each listed hold on {node}", "zfs release {arguments}", node="{node}", condition="Otherwise"),
    acceptable=True,
)

DELETION_BLOCKERS_UNKNOWN = Kind(
    "SNT-W-0038",
    "unknown whether snapshots can be deleted",
    "The ZFS snapshots or their holds and clones could not be read, or the pool is unavailable. A deletion could fail "
    "midway, or remove the last snapshot that all disks have.",
    accept_step("SNT-W-0038:{subject}", condition="To continue without the check"),
    native_step(
        "Exclude the guests with -@node-{subject} in the selector, or check the ZFS pools on {subject}",
        "zpool status",
        node="{subject}",
    ),
    acceptable=True,
)

REPLICA_HOLDS_UNKNOWN = Kind(
    "SNT-W-0039",
    "replicas were not checked for ZFS holds and clones",
    "The replication target or its pool could not be read. This does not block the change, but replication will fail "
    "if a deleted snapshot has a hold or clone on the replica.",
    pvefleet_step(
        "check the jobs", TaskCall("replication.status"), condition="When {subject} and its pools are available"
    ),
)

DELETION_IMPOSSIBLE = Kind(
    "SNT-E-0040",
    "cannot delete the snapshot",
    "Proxmox VE would refuse the deletion, or fail midway and leave the guest locked. The snapshot needs a storage "
    "that the node cannot use, is in a volume chain that the running VM cannot change, or belongs to a guest whose "
    "configuration breaks its replication. To continue with other guests, add -VMID to the selector.",
    pvefleet_step("shut down the VM first", TaskCall("guest.shutdown {subject}"), condition="For a volume chain"),
)
