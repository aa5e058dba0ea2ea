"""Findings about a node's disks, ZFS pools, RAID arrays, thin pools and SAN paths. The subject is the node."""

from pvefleet.core.advice import manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

POOL_DEGRADED = Kind(
    "DSK-W-0001",
    "ZFS pool is degraded",
    "A disk of the pool has failed or is missing. Guests keep running, but another disk failure may lose their data.",
    pvefleet_step(
        "Follow the runbook for a degraded pool",
        TaskCall("runbook.show pool-degraded --set node={subject} --set pool={pool}"),
    ),
)

POOL_STOPPED = Kind(
    "DSK-E-0002",
    "ZFS pool is suspended or faulted",
    "The pool has lost too many disks. Guests and commands that access the pool hang, and cannot be killed.",
    manual_step("Reconnect the missing disks"),
    native_step("Only then resume the pool on {subject}", "zpool clear {pool}", node="{subject}"),
    manual_step("reset the node", condition="If that hangs"),
    native_step("Find the disk errors on {subject}", "journalctl -k -p warning -n 50", node="{subject}"),
)

POOL_DEVICE_ERRORS = Kind(
    "DSK-W-0003",
    "disk of a ZFS pool has errors",
    "ZFS has counted read, write or checksum errors, or has lost a cache disk or hot spare. The usual causes are a "
    "failing disk, a cable or the controller. Checksum errors on all disks point to the memory.",
    manual_step("Check the disk and its cable, and replace the disk if the errors recur"),
    native_step("Verify the data on {subject}", "zpool scrub {pool}", node="{subject}"),
    native_step(
        "reset the counters on {subject}", "zpool clear {pool}", node="{subject}", condition="When the scrub has ended"
    ),
)

POOL_DATA_ERRORS = Kind(
    "DSK-E-0004",
    "ZFS pool has corrupted data",
    "ZFS has no intact copy of some blocks. A guest that reads them gets an I/O error, and its backups and "
    "replication can fail.",
    manual_step("Keep the existing backups, and restore the damaged volumes from them"),
    native_step("List the damaged volumes on {subject}", "zpool status -v {pool}", node="{subject}"),
)

POOL_UNRESPONSIVE = Kind(
    "DSK-W-0005",
    "ZFS pool does not respond",
    "The kernel reports the pool as ONLINE, but zpool status hangs. A disk or controller is not completing requests, "
    "or ZFS is deadlocked.",
    remark("Do not start more ZFS commands, which would hang too"),
    native_step("Look for disk errors and hung tasks on {subject}", "journalctl -k -n 100", node="{subject}"),
)

RAID_DEGRADED = Kind(
    "DSK-W-0006",
    "software RAID array is degraded",
    "A member of an md array or LVM RAID volume has failed or is missing. Another disk failure may lose data. An "
    "inactive array was not started, and its data is unavailable.",
    manual_step("Replace the failed disk"),
    native_step("Add the new one on {subject}", "mdadm {device} --add NEW_PARTITION", node="{subject}"),
    native_step("Identify the failed member on {subject}", "mdadm --detail {device}", node="{subject}"),
)

DISK_FAILING = Kind(
    "DSK-W-0007",
    "disk reports failing health",
    "The disk's SMART or NVMe health check or its latest self-test has failed, or the disk has counted many media "
    "errors. The disk may stop working at any time.",
    manual_step("Back up or migrate the guests, and replace the disk"),
    native_step("Show its health on {subject}", "smartctl -x {device}", node="{subject}"),
)

UNREADABLE_SECTORS = Kind(
    "DSK-W-0008",
    "disk has unreadable sectors",
    "The disk could not read some sectors and has not reallocated them. Each attempt to read them can stall its "
    "guests for many seconds.",
    manual_step("Check the backups, and replace the disk if the self-test fails"),
    native_step("Start the test on {subject}", "smartctl -t long {device}", node="{subject}"),
)

DISK_OFFLINE = Kind(
    "DSK-E-0009",
    "disk is offline",
    "The kernel has disabled the disk after repeated errors or timeouts, or has lost the connection to it. I/O to the "
    "disk fails or hangs.",
    manual_step("Check the disk, its cable and the controller"),
    native_step("Find the first error on {subject}", "journalctl -k -p warning -n 50", node="{subject}"),
)

DISK_UNRESPONSIVE = Kind(
    "DSK-W-0010",
    "disk does not respond",
    "A query for the disk's health timed out, or the kernel is holding back its requests. The disk is retrying a read, "
    "or the disk or its controller hangs.",
    native_step("Look for resets and timeouts on {subject}", "journalctl -k -p warning -n 50", node="{subject}"),
)

_THIN_POOL_FIX = (
    pvefleet_step(
        "Follow the runbook for a full thin pool",
        TaskCall("runbook.show thin-pool-full --set node={subject} --set pool={pool}"),
    ),
)

THIN_POOL_FULL = Kind(
    "DSK-E-0011",
    "thin pool is full",
    "The data or metadata of an LVM thin pool is used up. VMs pause or get I/O errors, and writes in containers fail. "
    "The storage status shows only the data.",
    *_THIN_POOL_FIX,
)

THIN_POOL_NEARLY_FULL = Kind(
    "DSK-W-0012",
    "thin pool is nearly full",
    "An LVM thin pool has used at least 95% of its data space or 90% of its metadata space. Full metadata can "
    "require an offline repair.",
    *_THIN_POOL_FIX,
)

THIN_POOL_FAILED = Kind(
    "DSK-E-0013",
    "thin pool has failed or is read-only",
    "The kernel has stopped changing an LVM thin pool after a metadata error. The pool must be checked offline.",
    manual_step(
        "Back up the guests that are still readable before any repair, because a failed repair can lose all volumes"
    ),
    native_step("Find the error on {subject}", "journalctl -k -g device-mapper", node="{subject}"),
)

PATH_LOST = Kind(
    "DSK-W-0014",
    "multipath device has lost a path",
    "The LUN is still reachable, but with less redundancy.",
    manual_step("Check the cable, switch and storage controller of the failed path"),
    native_step("List the paths on {subject}", "multipath -ll", node="{subject}"),
)

ALL_PATHS_LOST = Kind(
    "DSK-E-0015",
    "multipath device has no path",
    "The LUN is unreachable. Its guests hang or get I/O errors, and LVM commands may hang.",
    remark("Leave the guests running"),
    manual_step("Repair the storage server or the network to it"),
    native_step("List the paths on {subject}", "multipath -ll", node="{subject}"),
)

ISCSI_SESSION_DOWN = Kind(
    "DSK-E-0016",
    "iSCSI session is down",
    "The node has lost the connection to an iSCSI target, and no multipath device covers its LUNs. Guests on them hang "
    "and then get I/O errors.",
    manual_step("Repair the storage server or the network to it; the node logs in again automatically"),
    native_step("Show the sessions on {subject}", "iscsiadm -m session -P 1", node="{subject}"),
)

HEALTH_UNKNOWN = Kind(
    "DSK-W-0017",
    "health of a disk or pool is unknown",
    "The query for one disk or ZFS pool failed, printed unknown output, or timed out on an overloaded node.",
    manual_step("Run the named command on {subject} to see its error"),
    pvefleet_step("Then check again", TaskCall("cluster.check")),
)

RAID_FAILED = Kind(
    "DSK-E-0018",
    "software RAID array has failed",
    "An md array or LVM RAID volume has lost more members than its level tolerates, or the kernel has stopped it. "
    "Guests on it get I/O errors.",
    remark("Do not create the array again or add disks to it, which can overwrite the data"),
    manual_step("Check the cables and the controller, because disks rarely fail together"),
    native_step("Show the state of the members on {subject}", "mdadm --detail {device}", node="{subject}"),
)

DISKS_NOT_CHECKED = Kind(
    "DSK-I-0019",
    "health of some disks was not checked",
    "SMART is not read from USB disks, sleeping disks, RAID volumes or disks behind a RAID controller. A degraded "
    "hardware RAID array is therefore not detected.",
    manual_step("Monitor a RAID controller with its vendor's tool or through the BMC"),
    native_step("List the disks that smartctl can query on {subject}", "smartctl --scan", node="{subject}"),
)
