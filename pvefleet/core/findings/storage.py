"""Findings about a node's root disk and its storages."""

from pvefleet.core.advice import manual_step, native_step, pvefleet_step, remark
from pvefleet.core.failure import ObjectKind
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

DISK_FULL = Kind(
    "STO-W-0001",
    "disk or storage is nearly full",
    "A node with a full root disk cannot write to /etc/pve. Guests on a full storage stall.",
    pvefleet_step("Follow the runbook for a full disk", TaskCall("runbook.show disk-full --set node={subject}")),
)

STORAGE_NOT_ONLINE = Kind(
    "STO-W-0002",
    "storage is not online",
    "Guests with disks on this storage hang or fail to start, and the web interface may show entire nodes with "
    "question marks.",
    native_step("Check the storage status on {node}", "pvesm status --storage {subject}", node="{node}"),
    fails=ObjectKind.STORAGE,
)

ROOT_READ_ONLY = Kind(
    "STO-E-0003",
    "root file system is read-only",
    "The kernel stops writing to a file system after a disk or file system error. The node then cannot save logs or "
    "changes to /etc/pve, and its services fail one by one.",
    remark("Do not remount the file system read-write"),
    manual_step(
        "Move the guests to other nodes if that still works, and repair the disk or file system before the node boots "
        "again"
    ),
    native_step("Find the first error on {subject}", "journalctl -k -p err -n 50", node="{subject}"),
)

GUESTS_ON_HUNG_STORAGE = Kind(
    "STO-E-0004",
    "running guests have disks on a storage that does not respond",
    "The storage's network mount hangs or fails, so the guests stall or get I/O errors. Most guests continue when the "
    "server responds again.",
    remark("Leave the guests running, and do not run df or list the mount"),
    pvefleet_step("Follow the runbook", TaskCall("runbook.show storage-hangs --set storage={subject}")),
)

MOUNT_HANGS = Kind(
    "STO-W-0005",
    "network mount does not respond",
    "A share that belongs to no storage hangs or fails. Every process that accesses it stalls, including df, backups "
    "and containers with a bind mount.",
    manual_step("Repair the server or the network path to it"),
    native_step(
        "List the stalled processes, in state D, on {subject}",
        "ps -eo state,pid,wchan:24,comm --sort=state",
        node="{subject}",
    ),
)

STORAGE_MAY_HANG = Kind(
    "STO-W-0006",
    "network storage may be hanging",
    "pvesm status does not finish, so one of the node's storages hangs. No mount shows which one. This network storage "
    "is a candidate, because it has no mount that responds.",
    manual_step("Check the storage's server"),
    pvefleet_step(
        "follow the runbook",
        TaskCall("runbook.show storage-hangs --set storage={subject}"),
        condition="If it does not respond",
    ),
)

FULL_DISK_RESETS_NODE = Kind(
    "STO-E-0008",
    "root disk is full, and the HA watchdog is armed",
    "Once root's reserved blocks are used up too, pmxcfs rejects all writes and HA cannot renew its locks. The "
    "watchdog resets the node about a minute later, with all its guests.",
    remark("Do not stop or kill pve-ha-lrm or watchdog-mux"),
    manual_step("Free space on {subject} at once"),
    native_step(
        "then restart pmxcfs on {subject}",
        "systemctl restart pve-cluster",
        node="{subject}",
        condition="If writes to /etc/pve fail",
    ),
    pvefleet_step("Follow the runbook for a full disk", TaskCall("runbook.show disk-full --set node={subject}")),
)

_UNKNOWN_PLUGIN = (
    "A third-party plugin can declare in its code that its storages are shared, so storage.cfg does not show it. If "
    "the storage is local, HA cannot recover these guests, and their replication jobs fail."
)

SHARING_NOT_CHECKED = Kind(
    "STO-I-0009",
    "it was not checked whether a third-party storage is shared",
    _UNKNOWN_PLUGIN,
    pvefleet_step("Run the full check, which asks Proxmox VE", TaskCall("cluster.check")),
)

SHARING_UNKNOWN = Kind(
    "STO-W-0010",
    "Proxmox VE did not report whether a third-party storage is shared",
    _UNKNOWN_PLUGIN,
    native_step("Check the storage and its plugin on {node}", "pvesm status --storage {subject}", node="{node}"),
    acceptable=True,
)
