"""Findings from the kernel log, about memory and I/O pressure, and about stalled Proxmox VE tasks."""

from __future__ import annotations

from pvefleet.core.advice import manual_step, native_step
from pvefleet.core.findings.kind import Kind

OUT_OF_MEMORY = Kind(
    "KRN-W-0001",
    "node ran out of memory",
    "The kernel's OOM killer ended a process in the last 24 hours. It usually picks the largest VM, which stops as "
    "after a power loss.",
    manual_step("Move guests to other nodes, or reduce their memory or the ZFS ARC"),
    native_step("List the largest processes on {subject}", "ps -eo pid,rss,cgroup,comm --sort=-rss", node="{subject}"),
    acceptable=True,
)

MEMORY_LIMIT_REACHED = Kind(
    "KRN-W-0002",
    "container or service reached its memory limit",
    "The kernel ended a process in the last 24 hours because its container or service had reached its own memory "
    "limit. The node itself was not out of memory.",
    manual_step("Raise the container's memory, or reduce what runs in it"),
    native_step("Show its limits on {node}", "pct config {subject}", node="{node}"),
    acceptable=True,
)

HUNG_TASKS = Kind(
    "KRN-W-0003",
    "processes were blocked in the kernel",
    "The kernel reported hung tasks in the last 24 hours. They usually wait for a disk, a pool or a network storage. "
    "By default, the kernel reports only ten hung tasks per boot.",
    native_step(
        "Find the file system or driver that they wait for in the call traces, on {subject}",
        "journalctl -k --since {since} --until {until}",
        node="{subject}",
    ),
    acceptable=True,
)

DISK_ERRORS = Kind(
    "KRN-W-0004",
    "disk I/O errors",
    "Reads or writes failed in the last 24 hours, a controller failed or had to be reset, or a SATA port had ten "
    "errors. The disk, its cable, its controller or the path to a SAN is failing.",
    manual_step("Make sure that the guests at risk have a recent backup"),
    native_step("Then check the disk on {subject}", "smartctl -a {device}", node="{subject}"),
    acceptable=True,
)

FILESYSTEM_ERRORS = Kind(
    "KRN-W-0005",
    "file system errors",
    "The kernel found damage in a file system in the last 24 hours. The file system may be read-only now.",
    manual_step("Save the data, then unmount the file system and check it"),
    native_step("Find out what the device holds, on {subject}", "lsblk -s -f {device}", node="{subject}"),
    acceptable=True,
)

HARDWARE_ERRORS = Kind(
    "KRN-W-0006",
    "uncorrected hardware errors",
    "Memory, a processor or a PCIe device reported an error in the last 24 hours that the hardware could not correct. "
    "The node may crash or corrupt data.",
    manual_step("Move the guests to other nodes, and read the event log of the BMC"),
    native_step("Show the full report on {subject}", "journalctl -k --since {since} --until {until}", node="{subject}"),
    acceptable=True,
)

MANY_CORRECTED_ERRORS = Kind(
    "KRN-W-0007",
    "many corrected hardware errors",
    "The hardware corrected at least ten memory or processor errors in the last 24 hours. No data was lost, but such "
    "errors often precede an uncorrectable one.",
    manual_step("Plan to replace the module that the messages name"),
    native_step("Show the full report on {subject}", "journalctl -k --since {since} --until {until}", node="{subject}"),
    acceptable=True,
)

NIC_HANGS = Kind(
    "KRN-W-0008",
    "network card stopped transmitting",
    "In the last 24 hours, the transmit queue of a network card hung, or the card dropped off the PCIe bus. The link "
    "may stay up, but no traffic passes until the card is reset. If corosync uses only this card, the node loses "
    "quorum.",
    manual_step("Update the card's firmware and the kernel"),
    native_step("Show the driver and firmware on {subject}", "ethtool -i {nic}", node="{subject}"),
    acceptable=True,
)

KERNEL_BUG = Kind(
    "KRN-W-0009",
    "kernel oops or lockup",
    "The kernel reported a bug, a failed ZFS assertion or a stuck processor in the last 24 hours. The node may be "
    "unstable until it is rebooted.",
    manual_step("move the guests to other nodes and reboot", condition="If this repeats or commands hang"),
    native_step("Read the call trace on {subject}", "journalctl -k --since {since} --until {until}", node="{subject}"),
    acceptable=True,
)

OLDER_KERNEL_FAULTS = Kind(
    "KRN-I-0010",
    "older faults in the kernel log",
    "The kernel logged faults since the boot that have not recurred in the last 24 hours.",
    native_step("Read the messages on {subject}", "journalctl -k -p warning", node="{subject}"),
    acceptable=True,
)

KERNEL_LOG_FLOODED = Kind(
    "KRN-I-0011",
    "kernel log was read only in part",
    "The newest 20,000 kernel warnings cover less than 24 hours. Earlier faults are unknown.",
    native_step("Find the message that repeats, on {subject}", "journalctl -k -p warning -n 50", node="{subject}"),
    acceptable=True,
)

MEMORY_PRESSURE = Kind(
    "KRN-W-0012",
    "node is stalled by a lack of memory",
    "For minutes, all running processes have waited for memory at least 10% of the time. Guests are slow, and the OOM "
    "killer may end one.",
    manual_step("Stop guests or move them to other nodes"),
    native_step("List the largest processes on {subject}", "ps -eo pid,rss,cgroup,comm --sort=-rss", node="{subject}"),
    acceptable=True,
)

CONTAINER_MEMORY_PRESSURE = Kind(
    "KRN-W-0013",
    "container is stalled by its memory limit",
    "For minutes, the container has waited for memory at least 10% of the time, although the node has free memory.",
    *MEMORY_LIMIT_REACHED.fix,
    acceptable=True,
)

IO_PRESSURE = Kind(
    "KRN-W-0014",
    "node is stalled by a saturated disk",
    "For minutes, all running processes have waited for I/O at least 30% of the time, and a disk is fully busy and "
    "slow. Guests on the disk are slow, and their requests may time out.",
    manual_step("Stop or limit the backup, scrub or guest that causes the load"),
    native_step(
        "List the processes on {subject}; those in state D come first",
        "ps -eo stat,pid,cgroup,comm --sort=stat",
        node="{subject}",
    ),
    acceptable=True,
)

TASK_STALLED = Kind(
    "TSK-W-0001",
    "task has stopped making progress",
    "A running Proxmox VE task has not written to its log for 30 minutes and its processes are idle. The limit is 5 "
    "minutes for a guest's reboot or if a process is blocked in the kernel, and 1 minute while a storage of the node "
    "hangs. The task's guest stays locked, and further backups may wait for it.",
    manual_step("Check the storage or node that the task waits for"),
    native_step(
        "stop it on {subject}", "pvesh delete {path}", node="{subject}", condition="If the task does not resume"
    ),
    acceptable=True,
)
