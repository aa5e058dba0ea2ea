"""Recognize the kernel messages that report a fault. Messages that healthy hosts print are not recognized."""

from __future__ import annotations

import re
from dataclasses import dataclass
from enum import StrEnum


class Fault(StrEnum):
    """What a kernel message reports."""

    OOM_KILL = "oom-kill"
    """The host ran out of memory."""
    LIMIT_OOM_KILL = "limit-oom-kill"
    """A container or service reached its own memory limit."""
    HUNG_TASK = "hung-task"
    IO_ERROR = "io-error"
    """A disk, a volume or a storage controller has failed a request."""
    ATA_EXCEPTION = "ata-exception"
    """A SATA port needed error handling. A few of them are normal, for example when a disk is plugged in."""
    FILESYSTEM_ERROR = "filesystem-error"
    POOL_SUSPENDED = "pool-suspended"
    HARDWARE_ERROR = "hardware-error"
    CORRECTED_ERROR = "corrected-error"
    """The hardware corrected a memory or processor error. A few of them are normal, especially during a boot."""
    NIC_HANG = "nic-hang"
    LOCKUP = "lockup"
    OOPS = "oops"
    """A kernel bug or a failed ZFS assertion. The kernel may have kept running."""
    PANIC = "panic"


@dataclass(frozen=True, slots=True)
class KernelFault:
    """One recognized message.

    Attributes:
        name: the device, pool or process that the message names; empty if it names none.
        pid: the process that was killed or is blocked.
        cgroup: the control group of a killed process. Only the ``oom-kill:`` line before the kill has it.
        limited_cgroup: the control group whose memory limit was reached, from the same line.
    """

    type: Fault
    message: str
    name: str = ""
    pid: int | None = None
    cgroup: str = ""
    limited_cgroup: str = ""

    @property
    def vmid(self) -> int | None:
        """The guest that the killed process belonged to, by a cgroup such as ``/qemu.slice/100.scope``."""
        match = _GUEST_CGROUP.match(self.cgroup)
        return int(match[1] or match[2]) if match else None


KEYWORDS = (
    "oom-kill:|Killed process|blocked for more than|error, dev |nvme[0-9]+: |-fs error|XFS .*(Corruption|[Ss]hut)"
    "|BTRFS (error|critical)|been suspended|Hardware Error|EDAC |Bus Error: severity=Unc|critical temperature"
    "|Unit Hang|NETDEV WATCHDOG|soft lockup|hard LOCKUP|detected stall|BUG|Oops|general protection fault|PANIC"
    "|Kernel panic|error on dev|non-operational|exception Emask|PCIe link lost"
)
"""An extended regular expression for grep or awk. It matches every message that :func:`classify` recognizes."""

_VICTIM = r"task_memcg=(?P<cgroup>[^,]*),task=(?P<name>.*),pid=(?P<pid>\d{1,9})"
_KILLED = r"Killed process (?P<pid>\d{1,9}) \((?P<name>.*?)\) total-vm"
_RULES: tuple[tuple[Fault | None, str], ...] = (
    (Fault.PANIC, r"Kernel panic - not syncing"),
    (Fault.LIMIT_OOM_KILL, rf"oom-kill:constraint=CONSTRAINT_MEMCG,.*oom_memcg=(?P<limit>[^,]*),{_VICTIM}"),
    (Fault.OOM_KILL, rf"oom-kill:constraint=.*{_VICTIM}"),
    (Fault.LIMIT_OOM_KILL, rf"Memory cgroup out of memory: {_KILLED}"),
    (Fault.OOM_KILL, rf"Out of memory[^:]*: {_KILLED}"),
    (Fault.HUNG_TASK, r"INFO: task (?P<name>.+):(?P<pid>\d{1,9}) blocked for more than \d+ seconds"),
    # Empty drives, disconnected images, unsupported commands, and probes of card readers and standby SAN paths.
    (None, r"error, dev (?:fd|sr|nbd|loop)\d"),
    (None, r"(?:operation not supported|recoverable transport|reservation conflict) error, dev "),
    (None, r"critical target error, dev .*\((?:DISCARD|WRITE_ZEROES|WRITE_SAME)\)"),
    (None, r"I/O error, dev [^,]+, sector 0 op 0x0:"),
    (None, r"Buffer I/O error on dev [^,]+, logical block 0, async page read"),
    (Fault.IO_ERROR, r"error, dev (?P<name>[\w-]+), sector \d"),
    # A disk has its own message, but a volume that fails a request itself has only this one.
    (Fault.IO_ERROR, r"Buffer I/O error on dev(?:ice)? (?P<name>dm-\d+|md\d+)[,p]"),
    (Fault.IO_ERROR, r"(?P<name>mpt\dsas\w+): SAS host is non-operational"),
    (Fault.ATA_EXCEPTION, r"\b(?P<name>ata\d+)(?:\.\d+)?: exception Emask"),
    (
        Fault.IO_ERROR,
        r"nvme (?P<name>nvme\d+): (?:controller is down|I/O .*timeout, (?:reset|disable) controller"
        r"|Device not ready; aborting|Disabling device after reset failure|Removing after probe failure)",
    ),
    (Fault.FILESYSTEM_ERROR, r"(?:EXT4-fs error|BTRFS (?:error|critical)) \(device (?P<name>[\w-]+)"),
    (Fault.FILESYSTEM_ERROR, r"XFS \((?P<name>[\w-]+)\): .*(?:Corruption|Shutting down filesystem|been shut down)"),
    (Fault.POOL_SUSPENDED, r"Pool '(?P<name>[^']+)' has encountered an uncorrectable I/O failure and has been susp"),
    (Fault.HARDWARE_ERROR, r"EDAC (?P<name>MC\d+): \d+ UE "),
    (Fault.CORRECTED_ERROR, r"EDAC (?P<name>MC\d+): \d+ CE "),
    (Fault.HARDWARE_ERROR, r"(?P<name>[0-9a-f]{4,5}:[0-9a-f:.]{7}): (?:AER: )?PCIe Bus Error: severity=Unc"),
    (Fault.HARDWARE_ERROR, r"\[Hardware Error\]: (?:CPU \d+: Machine Check Exception|event severity: (?:fatal|recov))"),
    (Fault.HARDWARE_ERROR, r"\[Hardware Error\]: (?:Uncorrected, software|System Fatal error|Deferred error)"),
    (Fault.HARDWARE_ERROR, r"critical temperature reached"),
    (Fault.CORRECTED_ERROR, r"\[Hardware Error\]: (?:CPU \d+: Machine Check: |Corrected error|.*section_type: memory)"),
    (Fault.NIC_HANG, r"(?P<name>[\w.-]+): (?:Detected (?:Hardware|Tx) Unit Hang|NETDEV WATCHDOG: CPU|PCIe link lost)"),
    (Fault.NIC_HANG, r"NETDEV WATCHDOG: (?P<name>[\w.-]+) \(\w+\): transmit "),
    (Fault.LOCKUP, r"BUG: soft lockup|Watchdog detected hard LOCKUP|INFO: rcu_\w+ (?:self-)?detected stall"),
    (Fault.OOPS, r"BUG: (?:kernel NULL pointer|unable to handle|Bad page)|kernel BUG at |Oops: .*\[#\d+\]"),
    (Fault.OOPS, r"general protection fault.*\[#\d+\]|PANIC at |PANIC: "),
)
"""The first rule that matches decides. None marks a harmless message."""
_KEYWORD = re.compile(KEYWORDS)
_GUEST_CGROUP = re.compile(r"/(?:qemu\.slice/(\d{1,9})\.scope|lxc(?:\.monitor)?/(\d{1,9}))(?:/|$)")


def classify(message: str) -> KernelFault | None:
    """Return the fault that a kernel message reports, or None. A prefix such as a timestamp does not matter.

    An OOM kill usually gives two faults with the same PID: the ``oom-kill:`` line, and then ``Killed process``.
    """
    if not _KEYWORD.search(message):
        return None
    for fault, pattern in _RULES:
        if match := re.search(pattern, message):
            if fault is None:
                return None
            named = {"name": "", "pid": "", "cgroup": "", "limit": ""} | match.groupdict()
            pid = int(named["pid"]) if named["pid"] else None
            return KernelFault(fault, message, named["name"], pid, named["cgroup"], named["limit"])
    return None
