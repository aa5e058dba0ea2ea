"""Kernel messages, resource pressure and stalled tasks for a cluster model.

The messages have the formats of Linux, with invented devices and numbers. They pass through the real shell source, with
a function in place of journalctl.
"""

from __future__ import annotations

import json
import shlex
import tempfile
from collections.abc import Callable, Sequence
from dataclasses import replace

from pvefleet.core.finding import Finding
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.machine_states import MACHINE_STATES
from pvefleet.facts.host.network import NETWORK
from pvefleet.features.diagnosis.sources.kernel_log import KERNEL_LOG
from pvefleet.features.diagnosis.sources.pressure import PRESSURE
from pvefleet.features.diagnosis.sources.silent_tasks import SILENT_TASKS
from pvefleet.features.status.check import check_report
from tests.support import local_sources
from tests.support.disk_faults import AT_RISK_SECTIONS
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World, make_storage_world

Message = tuple[float, str]
"""The age of a kernel message in seconds, and its text."""

HUNG_TASK = "INFO: task txg_sync:4194999 blocked for more than 245 seconds."
MEDIUM_ERROR = "critical medium error, dev sdb, sector 73519416 op 0x0:(READ) flags 0x0 phys_seg 6 prio class 2"
EXT4_ERROR = "EXT4-fs error (device dm-3): ext4_lookup:1815: inode #40962: comm tar: deleted inode referenced: 41107"
CORRECTED = "EDAC MC1: 1 CE memory scrubbing error on DIMM_F2 (channel:5 slot:1 page:0x7b41c9 offset:0x6c0)"
PCIE_ERROR = "ice 0000:c7:00.1: PCIe Bus Error: severity=Uncorrectable (Fatal), type=Transaction Layer, (Requester ID)"
E1000E_HANG = "e1000e 0000:0b:00.0 eno1: Detected Hardware Unit Hang:\n  TDH <3b>\n  next_to_clean <3b>"
SOFT_LOCKUP = "watchdog: BUG: soft lockup - CPU#11 stuck for 48s! [kvm:60417]"
UPID = "UPID:pve01:00000400:00001000:6A000000:vzdump::root@pam:"

_VOLUME = {"name": "data-vm--101--disk--0", "kname": "dm-3", "type": "lvm"}
_DISKS = [
    {"name": "sda", "kname": "sda", "type": "disk", "fstype": "zfs_member", "label": "rpool"},
    {"name": "sdb", "kname": "sdb", "type": "disk", "serial": "LAB-0B17", "children": [_VOLUME]},
]
_STORAGES = "zfspool: local-zfs\n\tpool rpool/data\n\nlvmthin: thin\n\tvgname data\n\tthinpool data\n"


def busy_host() -> World:
    """Return a cluster in which pve01 runs VM 100 on the pool on sda, and CT 101 on the volume group on sdb."""
    world = make_storage_world()
    world.vm(
        100, "pve01", "scsi0: local-zfs:vm-100-disk-0\nnet0: virtio=BC:24:11:00:00:01,bridge=vmbr0\n", status="running"
    )
    world.ct(101, "pve01", "rootfs: thin:vm-101-disk-0\nnet0: name=eth0,bridge=vmbr1\n", status="running")
    for node in world.nodes.values():
        node.uptime = 30 * 86400
        node.overrides["replication-storages"] = (0, _STORAGES, "")
    world["pve01"].overrides["block-devices"] = (0, json.dumps({"blockdevices": _DISKS}), "")
    return world


def kernel_findings(world: World, only: Sequence[str] = ("KRN", "TSK")) -> Sequence[Finding]:
    """Return the findings of ``cluster.check`` in these areas."""
    facts = world.facts(KERNEL_LOG, PRESSURE, SILENT_TASKS, GUESTS, MACHINE_STATES, NETWORK, *AT_RISK_SECTIONS)
    return check_report(facts, only=only).findings


def set_kernel_log(world: World, *messages: Message, exit_status: int = 0) -> None:
    """Give pve01 these kernel messages, oldest first. Only ``oom-kill:`` lines have priority info."""
    entries = [f"{NOW - age:.6f} pve01 kernel: {text}\n" for age, text in messages]
    victims = "".join(entry for entry in entries if " oom-kill:" in entry)
    with tempfile.NamedTemporaryFile("w") as warnings:
        warnings.writelines(entry for entry in reversed(entries) if " oom-kill:" not in entry)
        warnings.flush()
        cases = f"*'-p warning'*) cat {warnings.name} ;; *) printf %s {shlex.quote(victims)} ;;"
        journalctl = f'journalctl() {{ case "$*" in {cases} esac; return {exit_status}; }}\n'
        (source,) = KERNEL_LOG.sources
        answer = local_sources.run_sources(replace(source, shell=journalctl + source.shell, seconds=60)).by_name[
            source.name
        ]
    assert answer.exit is not None
    world["pve01"].overrides[source.name] = (answer.exit, answer.stdout.decode(), answer.stderr.decode())


def oom_kill(age: float, cgroup: str, name: str = "kvm", *, limit: str = "", pid: int = 35290) -> tuple[Message, ...]:
    """Return the two messages of an OOM kill. *limit* is the cgroup that reached its limit, if the host had memory."""
    constraint, scope = ("MEMCG", f"oom_memcg={limit}") if limit else ("NONE", "global_oom")
    summary = f"constraint=CONSTRAINT_{constraint},nodemask=(null),cpuset=ns,mems_allowed=0,{scope},task_memcg={cgroup}"
    reason = "Memory cgroup out of memory" if limit else "Out of memory"
    return (
        (age, f"oom-kill:{summary},task={name},pid={pid},uid=0"),
        (age, f"{reason}: Killed process {pid} ({name}) total-vm:6815744kB, anon-rss:5242880kB, file-rss:2304kB"),
    )


def set_pressure(
    world: World, *, memory: float = 0, io: float = 0, container: float = 0, free_gib: int = 32, latency_ms: int = 0
) -> None:
    """Give pve01 and CT 101 this pressure. With *latency_ms*, sdb is busy all the time."""
    files = {
        "/proc/pressure/io": io,
        "/proc/pressure/memory": memory,
        "/sys/fs/cgroup/lxc/101/memory.pressure": container,
    }
    lines = [f"{path}:full avg10={n:.2f} avg60={n:.2f} avg300={n:.2f} total=91234567" for path, n in files.items()]
    lines += [f"/proc/meminfo:MemTotal:       {64 << 20} kB", f"/proc/meminfo:MemAvailable:   {free_gib << 20} kB"]
    for second in (1, 2) if latency_ms else ():
        counters = f"{150 * second} 0 9000 {150 * second * latency_ms} 0 0 0 0 64 {1000 * second} 0 0 0 0 0 0 0"
        lines += [f"/proc/uptime:{second}.00 9.00", "/proc/diskstats:   8       0 sda" + " 7" * 17]
        lines += [f"/proc/diskstats:   8      16 sdb {counters}", f"/proc/diskstats: 252       3 dm-3 {counters}"]
    world["pve01"].overrides["pressure"] = (0, "".join(f"{line}\n" for line in lines), "")


def add_silent_task(world: World, **changes: object) -> None:
    """Give pve01 a backup job that has been idle for an hour, with *changes* to its sample."""
    sample = {"upid": UPID, "silent": 3600, "ticks": 0, "bytes": 900, "blocked": []}
    sample |= {"last": "INFO: creating vzdump archive", "backup": "INFO: Starting Backup of VM 101 (lxc)"}
    world["pve01"].overrides["silent-tasks"] = (0, json.dumps(sample | changes) + "\n", "")


FAULTS: dict[str, Callable[[World], None]] = {
    "KRN-W-0001": lambda world: set_kernel_log(world, *oom_kill(60, "/qemu.slice/100.scope")),
    "KRN-W-0002": lambda world: set_kernel_log(world, *oom_kill(60, "/lxc/101/ns/.lxc", "apt-get", limit="/lxc/101")),
    "KRN-W-0003": lambda world: set_kernel_log(world, (60, HUNG_TASK)),
    "KRN-W-0004": lambda world: set_kernel_log(world, (60, MEDIUM_ERROR)),
    "KRN-W-0005": lambda world: set_kernel_log(world, (60, EXT4_ERROR)),
    "KRN-W-0006": lambda world: set_kernel_log(world, (60, PCIE_ERROR)),
    "KRN-W-0007": lambda world: set_kernel_log(world, *((age, CORRECTED) for age in range(6000, 0, -600))),
    "KRN-W-0008": lambda world: set_kernel_log(world, (60, E1000E_HANG)),
    "KRN-W-0009": lambda world: set_kernel_log(world, (60, SOFT_LOCKUP)),
    "KRN-I-0010": lambda world: set_kernel_log(world, (90000, MEDIUM_ERROR)),
    "KRN-I-0011": lambda world: set_kernel_log(world, *[(60, "ACPI Error: AE_NOT_EXIST")] * 20000),
    "KRN-W-0012": lambda world: set_pressure(world, memory=40, free_gib=1),
    "KRN-W-0013": lambda world: set_pressure(world, memory=12, container=80),
    "KRN-W-0014": lambda world: set_pressure(world, io=60, latency_ms=400),
    "TSK-W-0001": add_silent_task,
}
"""For each finding, a fault of :func:`busy_host` that causes only this finding."""
