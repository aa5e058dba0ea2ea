"""Findings about guests and their snapshots."""

from __future__ import annotations

from pvefleet.core.advice import manual_step, native_step, pvefleet_step, remark
from pvefleet.core.failure import ObjectKind
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

OWNER_DISPUTED = Kind(
    "GST-E-0001",
    "nodes disagree on which node owns a guest",
    "The cluster is split, and its partitions have different copies of pmxcfs (/etc/pve). If the guest was moved in "
    "one partition, both partitions may start it. When they rejoin, the quorate partition's copy replaces the other.",
    remark("Do not start the guest until the partitions have rejoined"),
    pvefleet_step("Find out why the cluster is split", TaskCall("cluster.status")),
)

RUNS_ON_SEVERAL_NODES = Kind(
    "GST-E-0002",
    "a guest is running on more than one node",
    "Two instances of the same guest are writing to its disks and using its network addresses.",
    manual_step("Stop one instance now, and keep the disks of both"),
    native_step("run on {node}", "{stop}", node="{node}", condition="To keep the instance on {owner}"),
)

GUEST_CONF_INVALID = Kind(
    "GST-W-0003",
    "a guest's configuration has invalid lines",
    "The configuration file has lines in a format that Proxmox VE does not write. Proxmox VE ignores such lines, and "
    "removes them the next time it writes the file.",
    manual_step("Correct the line with qm set or pct set"),
    native_step("Find the configuration file on {node}", "ls -l {file}", node="{node}"),
    fails=ObjectKind.VM,
)

STALE_GUEST_LOCK = Kind(
    "GST-W-0004",
    "a guest has a stale lock",
    "The task that locked the guest is no longer running: it was killed, it failed, or its node went down. The guest "
    "cannot be started, migrated or backed up until it is unlocked. "
    "cluster.status reports a lock only if two polls in a row find no task, because one poll can miss a task that has "
    "just started or ended. It skips nodes without quorum. It also skips the locks mounted and fstrim, which have no "
    "task even while they are in use. guest.list and cluster.check report the skipped locks too.",
    pvefleet_step(
        "Remove the lock (the command first checks that no task is using the guest)", TaskCall("guest.unlock {subject}")
    ),
    acceptable=True,
)

LOCK_MAY_BE_IN_USE = Kind(
    "GST-I-0005",
    "a guest's lock may still be in use",
    "The node that owns the guest could not be read, so it is unknown whether the task that set the lock is still "
    "running.",
    pvefleet_step(
        "remove the lock (the command first checks that no task is using the guest)",
        TaskCall("guest.unlock {subject}"),
        condition="When {node} is reachable",
    ),
    acceptable=True,
)

GUEST_WITHOUT_CONF = Kind(
    "GST-W-0006",
    "a guest has no configuration file",
    "The guest is in the cluster's guest list, but its configuration file is missing. Either the guest has just been "
    "removed, or a node's copy of pmxcfs (/etc/pve) is incomplete.",
    manual_step("Run the command again"),
    pvefleet_step(
        "compare the nodes' copies of /etc/pve", TaskCall("cluster.compare"), condition="If the file is still missing"
    ),
    acceptable=True,
)

GUEST_CONFS_UNREAD = Kind(
    "GST-W-0007",
    "guest configurations could not be read",
    "None of the nodes that responded returned these configuration files. Only the VMID, type and node of each guest "
    "are known.",
    manual_step("Restore access to another node"),
    pvefleet_step("Check which nodes are unreachable", TaskCall("cluster.nodes")),
    acceptable=True,
)

GUEST_CONFS_DIFFER = Kind(
    "GST-W-0008",
    "guest configurations differ between cluster partitions",
    "The cluster is split, and its partitions have different versions of the same configuration files. The partition "
    "without quorum is out of date. The quorate partition's version is shown.",
    manual_step("Reconnect the partitions; pmxcfs then synchronizes the files"),
    pvefleet_step("Check which version will be kept", TaskCall("cluster.compare")),
    acceptable=True,
)

GUESTS_CHANGED_DURING_POLL = Kind(
    "GST-I-0009",
    "guests changed while the nodes were being read",
    "Nodes in the same partition returned different data for these guests. Usually a task changed the guests between "
    "two reads.",
    manual_step("Run the command again"),
    pvefleet_step(
        "compare the nodes' copies of /etc/pve", TaskCall("cluster.compare"), condition="If the difference remains"
    ),
    acceptable=True,
)

GUESTS_OF_FORMER_NODE = Kind(
    "GST-W-0010",
    "guests belong to a node that is not in the cluster",
    "The guests' configuration files are in the directory of a node that is not in corosync.conf or that was "
    "reinstalled. The files were left behind when the node was removed or failed. The guests are not running on any "
    "node. On a standalone host, the directory is that of an earlier hostname or of a former cluster member.",
    manual_step("Make sure that {subject} is not running these guests"),
    manual_step(
        "Move each guest's configuration file from /etc/pve/nodes/{subject} to the directory of a cluster member. "
        "Choose the member that has the guest's disks"
    ),
    pvefleet_step(
        "restore it. List the backups", TaskCall("guest.backups {guests}"), condition="If a guest's disks are lost"
    ),
    acceptable=True,
)

GUESTS_SKIPPED_BY_UNKNOWN_TERM = Kind(
    "GST-I-0011",
    "guests were skipped because a selector term could not be evaluated",
    "The selector uses a property (name, state, tag or pool) that could not be read for these guests. Such a term "
    "never selects them, and as an exclusion it always excludes them.",
    manual_step("Select the guests by VMID, or restore access to their nodes"),
    pvefleet_step("Check which nodes are unreachable", TaskCall("cluster.nodes")),
    acceptable=True,
)

RUNS_WITHOUT_CONF = Kind(
    "GST-E-0012",
    "a guest is running on a node that does not have its configuration",
    "The guest was moved while this node was isolated, and its old process is still running. On this node, qm and pct "
    "neither list nor stop the guest. The node that now owns the guest can start a second instance.",
    remark("Do not start the guest anywhere until you have decided which instance to keep"),
    native_step("run on {node}", "{stop}", node="{node}", condition="To stop this instance"),
)

GUESTS_OUTSIDE_CLUSTER = Kind(
    "GST-I-0013",
    "a node outside the cluster has its own guests",
    "The node has not joined yet, was removed or was reinstalled. Its VMIDs are independent of the cluster's, and a "
    "selector applies to its guests only when -H names this node alone.",
    pvefleet_step("List the node's guests", TaskCall("-H {subject} guest.list")),
)

GUESTS_SKIPPED_OUTSIDE_CLUSTER = Kind(
    "GST-I-0014",
    "guests were skipped because their node is outside the cluster",
    "The cluster still has these guests' configuration files under a node that was removed or reinstalled and is no "
    "longer a member.",
    pvefleet_step("List the guests and the recommended fix", TaskCall("guest.list")),
)

GUEST_RUNS_OUTSIDE_CLUSTER = Kind(
    "GST-E-0015",
    "a node outside the cluster is running one of the cluster's guests",
    "The UUID or MAC address shows that it is the same guest, left running when the node was removed or reinstalled. "
    "Nothing prevents the cluster from starting a second instance on the same disks or on a replica.",
    remark("Do not start the guest anywhere, and keep the disks on both nodes"),
    native_step("run on {node}", "{stop}", node="{node}", condition="To keep the cluster's instance"),
)

VM_PAUSED_BY_IO_ERROR = Kind(
    "GST-E-0020",
    "a VM is paused by an I/O error",
    "QEMU paused the VM because a disk could not be written or read. Usually the storage is full; a thin pool is also "
    "full when its metadata is. The VM keeps its pending writes in memory, so stopping it loses them.",
    native_step(
        "Check the storage on {node}; a thin pool is also full if Meta% is 100", "pvesm status; lvs", node="{node}"
    ),
    manual_step("Free space or repair the storage"),
    pvefleet_step("Do not stop the VM, but resume it", TaskCall("guest.resume {guests}")),
)

VM_LEFT_FROZEN = Kind(
    "GST-E-0021",
    "a VM's file systems were left frozen",
    "The guest agent reports frozen file systems, and no backup, snapshot or replication job is working on the VM. "
    "Every write in the guest blocks. This happens when such a job is killed between freeze and thaw.",
    native_step(
        "thaw the file systems on {node}",
        "qm guest cmd {subject} fsfreeze-thaw",
        node="{node}",
        condition="Unless another tool is backing up the VM",
    ),
)

VM_CRASHED = Kind(
    "GST-E-0022",
    "a VM has crashed",
    "QEMU halted the VM after an internal error, a guest panic or a watchdog timeout. The QEMU process is still there.",
    native_step("Look for the cause on {node}", "journalctl -b -t QEMU", node="{node}"),
    pvefleet_step("Then stop the VM, so that it can be started again", TaskCall("guest.stop {subject}")),
)

QEMU_UNRESPONSIVE = Kind(
    "GST-W-0023",
    "QEMU does not respond",
    "The VM's process exists, but does not answer on its QMP socket, and no other client is using that socket. Usually "
    "QEMU is blocked by a storage that hangs. The guest may be hanging too.",
    manual_step("Check the storage before you stop the VM, which would destroy the evidence"),
    native_step("Show what QEMU is waiting for on {node}", "ps -L -C kvm -o pid,stat,wchan:32,comm", node="{node}"),
)

QMP_SOCKET_IN_USE = Kind(
    "GST-I-0024",
    "a VM's QMP socket is in use",
    "QEMU serves one client at a time, and another client is connected. This is not a fault, but only the VM's process "
    "could be checked.",
    pvefleet_step("Check again later", TaskCall("guest.list {guests}")),
)

ONBOOT_START_FAILED = Kind(
    "GST-W-0025",
    "a guest that starts at boot did not start",
    "The guest has onboot set, and its last start since the node booted has failed. Or no start was attempted, because "
    "the node joined the cluster after its boot or pve-guests.service did not run. Proxmox VE does not retry. The "
    "finding ends when the guest is started, or when onboot is unset. "
    "A start that was never attempted is not reported for a template, an HA resource or a held guest, or for a guest "
    "that was started, stopped, moved or changed since the boot, even by a backup. It is also not reported if the "
    "node's task index, which holds about 1,000 tasks, does not reach back to the boot.",
    pvefleet_step("Start the guest", TaskCall("guest.start {subject}")),
    fails=ObjectKind.VM,
)

HA_GUEST_NOT_RUNNING = Kind(
    "GST-W-0026",
    "an HA guest is not running",
    "HA reports the resource as started, but the guest has crashed, was powered off from inside, or is rebooting. HA "
    "keeps reporting it as started until an attempt to start it again has ended.",
    remark("HA normally starts the guest again within 20 s"),
    native_step(
        "read the log of the LRM on {node}",
        "journalctl -u pve-ha-lrm -n 50",
        node="{node}",
        condition="If the guest stays stopped",
    ),
    fails=ObjectKind.VM,
)

END_IMPORT_ORDER = remark(
    "Pause pvesm import, kill zfs recv, and then kill the import. Any other order can destroy data"
)

IMPORT_PENDING = Kind(
    "GST-E-0048",
    "a pending import can roll back or destroy a guest's volume",
    "The sender of a replication or migration has failed, and pvesm import is still waiting for its data. When the "
    "connection expires, usually after about two hours, Proxmox VE rolls the volume back or destroys "
    "it, even if the guest is running. Everything that the guest has written to the volume is then lost.",
    END_IMPORT_ORDER,
    pvefleet_step("The finding has the exact command", TaskCall("cluster.status")),
)

SNAPSHOT_INCOMPLETE = Kind(
    "SNP-W-0001",
    "a snapshot is incomplete",
    "Creating or deleting the snapshot was interrupted. The snapshot may exist on all, some or none of the guest's "
    "disks, and the guest usually remains locked.",
    pvefleet_step(
        "Delete the snapshot (the command first checks that no task is using the guest)",
        TaskCall("snapshot.delete {guest} {snapshot}"),
    ),
    acceptable=True,
)

SNAPSHOT_MAY_BE_INCOMPLETE = Kind(
    "SNP-I-0002",
    "a snapshot is incomplete or still in progress",
    "The snapshot is not complete, and the node that owns the guest could not be read. It is unknown whether a task "
    "is still creating or deleting the snapshot.",
    pvefleet_step(
        "delete the snapshot (the command first checks that no task is using the guest)",
        TaskCall("snapshot.delete {guest} {snapshot}"),
        condition="When {node} is reachable",
    ),
    acceptable=True,
)

SNAPSHOT_TREE_BROKEN = Kind(
    "SNP-W-0003",
    "a guest's snapshot tree is inconsistent",
    "The parent of a snapshot, or of the guest's current state, does not exist, or the parent references form a "
    "cycle. qm listsnapshot and pct listsnapshot omit some of these snapshots.",
    pvefleet_step(
        "List the snapshots that exist on the disks but not in the configuration",
        TaskCall("snapshot.orphans --guests {subject}"),
    ),
    acceptable=True,
)

BACKUP_SNAPSHOT_LEFT = Kind(
    "SNP-W-0004",
    "a backup left its temporary snapshot behind",
    "The container still has the snapshot vzdump although no backup is running. The next backup in snapshot mode will "
    "fail.",
    pvefleet_step("Delete the snapshot", TaskCall("snapshot.delete {subject} vzdump")),
    acceptable=True,
)

SNAPSHOTS_DATED_IN_FUTURE = Kind(
    "SNP-I-0005",
    "snapshots have timestamps in the future",
    "Either a clock was ahead when the snapshots were taken, or the clock used to read them is behind. Snapshot ages "
    "and retention decisions are unreliable.",
    remark("Correcting a clock does not change the existing timestamps"),
    pvefleet_step("Compare the nodes' clocks", TaskCall("cluster.nodes")),
    acceptable=True,
    report_once=True,
)

STORAGE_SNAPSHOTS_UNREAD = Kind(
    "SNP-W-0006",
    "the snapshots on a storage could not be read",
    "The storage did not respond, or listing snapshots is not supported for its type. Orphaned and missing snapshots "
    "on this storage are not reported.",
    native_step("Check the storage on {node}", "pvesm status --storage {subject}", node="{node}"),
    acceptable=True,
)

_DELETE_SNAPSHOTS = (
    manual_step("Delete or prune the snapshots that you no longer need"),
    pvefleet_step("List them", TaskCall("snapshot.list {vmid}")),
)

SNAPSHOTS_PILED_UP = Kind(
    "SNP-I-0007",
    "snapshots have piled up",
    "The guest has more than 10 manual snapshots, or more than 50 in total. Snapshots keep deleted data allocated, and "
    "slow down some storages.",
    *_DELETE_SNAPSHOTS,
)

TOO_MANY_SNAPSHOTS = Kind(
    "SNP-W-0008",
    "guest has more snapshots than allowed",
    "The guest has more snapshots than max_snapshots in hosts.toml. Snapshots keep deleted data allocated, and slow "
    "down some storages.",
    *_DELETE_SNAPSHOTS,
)

SNAPSHOT_EXEMPTION_IGNORED = Kind(
    "SNP-I-0009",
    "max_snapshots_exempt is invalid or matches no guest",
    "A term that matches no guest is ignored. If the selector is invalid or that term is an exclusion, no guest is "
    "exempt.",
    manual_step("Correct max_snapshots_exempt in hosts.toml"),
    pvefleet_step("List the guests", TaskCall("guest.list")),
)
