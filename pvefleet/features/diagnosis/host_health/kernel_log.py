"""Findings from the kernel log. A fault is a warning for 24 hours, and then a note until the next boot."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from pvefleet.core.advice import Fix, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings import kernel
from pvefleet.core.findings.kind import Kind, PlaceholderValue
from pvefleet.core.formatting import listed, span
from pvefleet.core.grouping import grouped
from pvefleet.core.task_call import TaskCall
from pvefleet.features.diagnosis.host_health.guests_at_risk import (
    AtRisk,
    container_on,
    guest_label,
    on_block_device,
    running_guests,
)
from pvefleet.features.diagnosis.sources.block_devices import BLOCK_DEVICES
from pvefleet.features.diagnosis.sources.kernel_log import KERNEL_LOG, MAX_MESSAGES, MAX_REPEATS, KernelEvent
from pvefleet.features.diagnosis.sources.kernel_messages import Fault
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode

Events = Sequence[KernelEvent]
"""Newest first."""

_RECENT_SECONDS = 86400
_RELATED_SECONDS = 900
"""A hung task within this time of a disk error is taken to be its consequence."""
_MIN_CORRECTED, _MIN_ATA_EXCEPTIONS = 10, 10
_BOOT_SECONDS = 120
"""While it boots, the kernel reports the machine checks that the firmware has left behind."""
_MAX_QUOTES, _MAX_LENGTH = 3, 200
_NOT_NOTED = (Fault.LIMIT_OOM_KILL, Fault.CORRECTED_ERROR, Fault.ATA_EXCEPTION)
_CONTROLLERS = ("ata", "mpt")
"""The prefixes of SATA ports and SAS controllers, which are not block devices."""

_FIX_START = (
    manual_step("Free memory on {subject} first, or the kernel will kill a guest again"),
    pvefleet_step("Then start", TaskCall("guest.start {vmids}")),
)
_FIX_OTHER_LIMIT = (
    manual_step("Raise the memory limit of the service or nested container that reached it"),
    native_step("Show its control group on {node}", "journalctl -k -g oom_memcg -n 5", node="{node}"),
)
_FIX_CONTROLLER = (
    kernel.DISK_ERRORS.fix[0],
    manual_step("Check the cables, the power supply and the cooling of the controller"),
    native_step("Find its disks on {subject}", "ls -l /sys/block", node="{subject}"),
)
_FIX_TSO = (
    remark("Hangs of e1000e cards usually end without segmentation offload"),
    manual_step("add it as a post-up line to /etc/network/interfaces", condition="If this helps"),
    native_step("Turn it off on {subject}", "ethtool -K {nic} tso off gso off", node="{subject}"),
)


def kernel_log_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield one finding per node and kind of fault, and one for each container that reached its memory limit."""
    for node in cluster.responding_nodes:
        log = node[KERNEL_LOG].or_none
        if log is None:
            continue
        recent = _RecentFaults(cluster, node, [event for event in log.events if event.age <= _RECENT_SECONDS])
        yield from (*_oom_findings(recent), *_limit_findings(recent), *_storage_findings(recent))
        yield from (*_hardware_findings(recent), *_nic_findings(recent))
        recurring = {(event.fault.type, event.fault.name) for event in recent.events}
        older = (event for event in log.events if (event.fault.type, event.fault.name) not in recurring)
        yield from _older_findings(node, [event for event in older if event.fault.type not in _NOT_NOTED])
        if log.covered_seconds is not None and log.covered_seconds < _RECENT_SECONDS:
            message = f"only the last {span(log.covered_seconds)} of the kernel log of {node.name} were checked"
            yield kernel.KERNEL_LOG_FLOODED.finding(node.name, message, [f"at most {MAX_MESSAGES} warnings are read"])


@dataclass(frozen=True, slots=True)
class _RecentFaults:
    """The faults of one node in the last 24 hours."""

    facts: Cluster
    node: ClusterNode
    events: Events

    def of(self, *types: Fault) -> list[KernelEvent]:
        return [event for event in self.events if event.fault.type in types]

    def finding(
        self,
        kind: Kind,
        message: str,
        events: Events,
        at_risk: AtRisk,
        more: Sequence[str] = (),
        fix: Fix = (),
        **names: PlaceholderValue,
    ) -> Finding:
        """Return a finding that quotes *events*. Its fix can show the log around the newest of them."""
        machine = self.node.machine.or_none
        at = int((machine.clock if machine else 0) - events[0].age)
        window: dict[str, PlaceholderValue] = {"since": f"@{at - 10}", "until": f"@{at + 10}"}
        return at_risk.finding(kind, self.node.name, message, [*_quotes(events), *more], fix, **window, **names)


def _names(events: Events) -> list[str]:
    return list(dict.fromkeys(event.fault.name for event in events if event.fault.name))


def _vmids(events: Events) -> list[int]:
    return list(dict.fromkeys(event.fault.vmid for event in events if event.fault.vmid is not None))


def _quotes(events: Events) -> list[str]:
    """Return the newest message about each device or process, with its age and the number of such messages."""
    groups = grouped(((event.fault.type, event.fault.name, event.fault.vmid), event) for event in events)
    quotes = []
    for group in list(groups.values())[:_MAX_QUOTES]:
        times = f"{len(group)} times, last " if len(group) > 1 else ""
        at_least = "at least " if len(group) >= MAX_REPEATS else ""
        text = group[0].fault.message.partition(" total-vm:")[0][:_MAX_LENGTH].rstrip(":")
        quotes.append(f"{at_least}{times}{span(group[0].age)} ago: {text}")
    return quotes


def _oom_findings(recent: _RecentFaults) -> Iterator[Finding]:
    if not (kills := recent.of(Fault.OOM_KILL)):
        return
    cluster, node = recent.facts, recent.node
    here = node.local_guests.or_none
    guests = (*here.vms, *here.containers) if here else ()
    stopped = [guest.vmid for guest in guests if guest.status == "stopped" and guest.vmid in _vmids(kills)]
    victims = listed(list(dict.fromkeys(_victim(cluster, kill) for kill in kills)))
    message = f"{node.name} ran out of memory, and the kernel killed {victims}"
    more = [f"{guest_label(cluster, vmid)} is stopped" for vmid in stopped]
    at_risk = running_guests(node) | AtRisk(vmids=tuple(stopped))
    fix, vmids = _FIX_START if stopped else (), ",".join(map(str, stopped))
    yield recent.finding(kernel.OUT_OF_MEMORY, message, kills, at_risk, more, fix, vmids=vmids)


def _victim(cluster: Cluster, kill: KernelEvent) -> str:
    fault = kill.fault
    if fault.vmid is None:
        return f"process {fault.name}"
    label = guest_label(cluster, fault.vmid)
    return label if fault.name == "kvm" and fault.cgroup.startswith("/qemu") else f"process {fault.name} of {label}"


def _limit_findings(recent: _RecentFaults) -> Iterator[Finding]:
    """The cgroup is known only for the newest kills, so an older kill counts for the same guest as its namesake."""
    name, kills = recent.node.name, recent.of(Fault.LIMIT_OOM_KILL)
    attributed = _names([kill for kill in kills if kill.fault.vmid is not None])
    for vmid in _vmids(kills):
        own, label = [kill for kill in kills if kill.fault.vmid == vmid], guest_label(recent.facts, vmid)
        is_guest_limit = own[0].fault.limited_cgroup in (f"/lxc/{vmid}", f"/lxc/{vmid}/ns")
        what = label if is_guest_limit else f"a part of {label}"
        message = f"{what} on {name} reached its own memory limit, and the kernel killed {listed(_names(own))}"
        fix = () if is_guest_limit else _FIX_OTHER_LIMIT
        yield kernel.MEMORY_LIMIT_REACHED.finding(str(vmid), message, _quotes(own), fix=fix, affected=[vmid], node=name)
    if others := [kill for kill in kills if kill.fault.name not in attributed]:
        killed = listed(_names(others))
        message = f"a service or container on {name} reached its own memory limit, and the kernel killed {killed}"
        yield kernel.MEMORY_LIMIT_REACHED.finding(name, message, _quotes(others), fix=_FIX_OTHER_LIMIT, node=name)


def _storage_findings(recent: _RecentFaults) -> Iterator[Finding]:
    """Yield the disk errors with their consequences, and then the file system errors and hung tasks that remain."""
    cluster, node = recent.facts, recent.node
    errors, damaged, hung = recent.of(Fault.IO_ERROR), recent.of(Fault.FILESYSTEM_ERROR), recent.of(Fault.HUNG_TASK)
    errors = sorted([*errors, *_repeated_ata_exceptions(recent)], key=lambda event: event.age)
    if errors:
        above = _built_on(node, _names(errors))
        disks = sorted((name for name in _names(errors) if name not in above), key=_is_controller)
        effects = [event for event in damaged if event.fault.name in above | {*disks}]
        effects += [event for event in hung if any(abs(event.age - error.age) <= _RELATED_SECONDS for error in errors)]
        message = f"the kernel on {node.name} reported I/O errors on {_devices(recent, disks)}"
        more, device = [*_serial_numbers(node, disks), *_quotes(effects)], f"/dev/{disks[0]}"
        fix = kernel.FILESYSTEM_ERRORS.fix if disks[0].startswith(("dm-", "md", "zd", "rbd")) else ()
        fix = _FIX_CONTROLLER if _is_controller(disks[0]) else _container_fix(recent, disks[0]) or fix
        at_risk = on_block_device(cluster, node, *disks)
        yield recent.finding(kernel.DISK_ERRORS, message, errors, at_risk, more, fix, device=device)
        damaged, hung = ([event for event in events if event not in effects] for events in (damaged, hung))
    if devices := _names(damaged):
        message = f"the kernel on {node.name} reported file system errors on {_devices(recent, devices)}"
        fix, device = _container_fix(recent, devices[0]), f"/dev/{devices[0]}"
        at_risk = on_block_device(cluster, node, *devices)
        yield recent.finding(kernel.FILESYSTEM_ERRORS, message, damaged, at_risk, fix=fix, device=device)
    if hung:
        blocked = listed(list(dict.fromkeys(_blocked_process(cluster, event) for event in hung)))
        still_blocked = _names([event for event in hung if event.is_still_blocked])
        more = [f"still blocked: {listed(still_blocked)}"] if still_blocked else []
        more += _quotes(recent.of(Fault.POOL_SUSPENDED))
        at_risk = AtRisk(vmids=tuple(sorted(_vmids(hung))), is_complete=False)
        message = f"the kernel on {node.name} reported hung tasks: {blocked}"
        yield recent.finding(kernel.HUNG_TASKS, message, hung, at_risk, more)


def _devices(recent: _RecentFaults, names: Sequence[str]) -> str:
    """Return the devices as a list, in which the volume of a container reads ``dm-6 (rootfs of CT 101)``."""
    volumes = ((name, container_on(recent.facts, recent.node, name)) for name in names)
    return listed([f"{name} ({volume[1]} of CT {volume[0]})" if volume else name for name, volume in volumes])


def _container_fix(recent: _RecentFaults, device: str) -> Fix:
    """Return how to check the file system on *device* if it is a container's volume. pct needs it stopped."""
    volume = container_on(recent.facts, recent.node, device)
    if volume is None:
        return ()
    (vmid, key), node = volume, recent.node.name
    return (
        manual_step(f"Repair the storage first if it is full or failing, and save the data of CT {vmid}"),
        pvefleet_step(f"Shut down CT {vmid}", TaskCall("guest.shutdown", vmid)),
        native_step(f"Check its file system on {node}", f"pct fsck {vmid} --device {key}", node=node),
        pvefleet_step(f"Start CT {vmid} again", TaskCall("guest.start", vmid)),
    )


def _repeated_ata_exceptions(recent: _RecentFaults) -> list[KernelEvent]:
    exceptions = recent.of(Fault.ATA_EXCEPTION)
    per_port = Counter(event.fault.name for event in exceptions)
    return [event for event in exceptions if per_port[event.fault.name] >= _MIN_ATA_EXCEPTIONS]


def _is_controller(name: str) -> bool:
    return name.startswith(_CONTROLLERS)


def _blocked_process(cluster: Cluster, event: KernelEvent) -> str:
    fault = event.fault
    return fault.name if fault.vmid is None else f"{fault.name} of {guest_label(cluster, fault.vmid)}"


def _built_on(node: ClusterNode, names: Sequence[str]) -> set[str]:
    """Return the devices whose errors follow from those of the named devices: partitions, volumes and namespaces."""
    namespaces = {name for name in names if name.startswith("nvme") and name.rpartition("n")[0] in names}
    devices = [device for disk in node[BLOCK_DEVICES].or_else(()) for device in disk.with_descendants()]
    failing = [device for device in devices if {device.kernel_name, device.kernel_name.rpartition("n")[0]} & {*names}]
    children = (child for device in failing for child in device.children)
    return namespaces | {part.kernel_name for child in children for part in child.with_descendants()}


def _serial_numbers(node: ClusterNode, names: Sequence[str]) -> Iterator[str]:
    for disk in node[BLOCK_DEVICES].or_else(()):
        if disk.identifiers and {disk.kernel_name, disk.kernel_name.rpartition("n")[0]} & {*names[:_MAX_QUOTES]}:
            yield f"ID of {disk.kernel_name}: {disk.identifiers[0]}"


def _hardware_findings(recent: _RecentFaults) -> Iterator[Finding]:
    node = recent.node
    uptime = node.machine.value.uptime if node.machine.or_none else float("inf")
    corrected = [event for event in recent.of(Fault.CORRECTED_ERROR) if uptime - event.age > _BOOT_SECONDS]
    if errors := recent.of(Fault.HARDWARE_ERROR):
        message = f"the kernel on {node.name} reported uncorrected hardware errors{_in_devices(errors)}"
        yield recent.finding(kernel.HARDWARE_ERRORS, message, errors, running_guests(node))
    elif len({round(event.age) for event in corrected}) >= _MIN_CORRECTED:
        message = f"the hardware of {node.name} keeps correcting errors{_in_devices(corrected)}"
        yield recent.finding(kernel.MANY_CORRECTED_ERRORS, message, corrected, running_guests(node))
    if bugs := recent.of(Fault.OOPS, Fault.LOCKUP):
        what = "an internal error (oops)" if recent.of(Fault.OOPS) else "a processor lockup"
        message = f"the kernel on {node.name} reported {what}"
        yield recent.finding(kernel.KERNEL_BUG, message, bugs, running_guests(node))


def _in_devices(events: Events) -> str:
    return f" in {listed(_names(events))}" if _names(events) else ""


def _nic_findings(recent: _RecentFaults) -> Iterator[Finding]:
    if hangs := recent.of(Fault.NIC_HANG):
        nics = _names(hangs)
        message = f"network card {listed(nics)} of {recent.node.name} stopped transmitting"
        fix = _FIX_TSO if "e1000e" in hangs[0].fault.message else ()
        at_risk = _guests_behind(recent.facts, recent.node, nics)
        yield recent.finding(kernel.NIC_HANGS, message, hangs, at_risk, fix=fix, nic=nics[0])


def _guests_behind(cluster: Cluster, node: ClusterNode, nics: Sequence[str]) -> AtRisk:
    """Return the running guests on a bridge that is connected to one of *nics*, directly or by a bond or VLAN."""
    interfaces, running = node.interfaces.or_none, running_guests(node)
    if interfaces is None:
        return AtRisk(is_complete=False)
    connected, size = set(nics), 0
    while size != len(connected):
        size = len(connected)
        connected |= {link.master for link in interfaces if link.name in connected and link.master}
        connected |= {link.name for link in interfaces if link.kind == "vlan" and link.parent in connected}
    bridges, configs = {f"bridge={name}" for name in connected}, cluster.replication.configs
    vmids = [
        vmid
        for vmid in running.vmids
        if (conf := configs.get(vmid))
        and any(key.startswith("net") and bridges.intersection(value.split(",")) for key, value in conf.options)
    ]
    # If no bridge leads to a guest, guests may still use the card through routing, NAT or Open vSwitch.
    is_complete = running.is_complete and all(map(configs.get, running.vmids)) and bool(vmids or not running.vmids)
    return AtRisk(vmids=tuple(vmids), is_complete=is_complete)


def _older_findings(node: ClusterNode, events: Events) -> Iterator[Finding]:
    if events:
        message = f"the kernel on {node.name} logged faults since the boot, the last one {span(events[0].age)} ago"
        yield kernel.OLDER_KERNEL_FAULTS.finding(node.name, message, _quotes(events))
