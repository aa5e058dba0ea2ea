"""Findings about physical disks."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.advice import Fix, manual_step, native_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.disks import (
    DISK_FAILING,
    DISK_OFFLINE,
    DISK_UNRESPONSIVE,
    DISKS_NOT_CHECKED,
    PATH_LOST,
    UNREADABLE_SECTORS,
)
from pvefleet.core.findings.kind import Kind
from pvefleet.core.formatting import count, listed
from pvefleet.core.grouping import grouped
from pvefleet.facts.storage.zfs_pools import DEGRADED
from pvefleet.features.diagnosis.host_health.failed_probes import is_hanging, unread_probe_finding
from pvefleet.features.diagnosis.host_health.guests_at_risk import on_block_device
from pvefleet.features.diagnosis.host_health.raid_arrays import faulty_md_arrays
from pvefleet.features.diagnosis.sources.block_devices import BLOCK_DEVICES, BlockDevice
from pvefleet.features.diagnosis.sources.disks import DISKS, Disk, Smart
from pvefleet.features.diagnosis.sources.pool_health import POOL_STATES
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode

_HEALTHY = frozenset({"running", "live"})
"""The kernel's state of a working SCSI disk, and of a working NVMe controller."""
_TEMPORARY = frozenset({"created", "created-blocked", "blocked", "quiesce", "new", "resetting"})
"""The states in which the kernel holds requests back for a few seconds."""
_MAX_REALLOCATED, _MAX_GROWN_DEFECTS, _MAX_MEDIA_ERRORS = 1000, 100, 100
"""A disk with this many errors is failing, although its own health check may still pass."""
_SKIP_REASONS = {
    "raid": "RAID volume or disk behind a RAID controller",
    "usb": "USB disk",
    "asleep": "asleep",
    "no-smartctl": "smartctl is not installed",
}
_NVME_WARNINGS = (
    "the spare capacity is low",
    "the temperature is out of range",
    "the reliability is degraded by wear or media errors",
    "the disk has become read-only",
    "the power-loss protection has failed",
    "the persistent memory region is unreliable",
)
"""The meaning of each bit of the NVMe critical warning, lowest first."""
_NVME_TEMPERATURE = 2
_COOLING_FIX = (
    manual_step("Check the cooling of the disk"),
    native_step("Show its temperature on {subject}", "smartctl -A {device}", node="{subject}"),
)
_NVME_PATH_FIX = (
    PATH_LOST.fix[0],
    native_step(
        "List the paths on {subject}", "grep . /sys/class/nvme/*/state /sys/class/nvme/*/address", node="{subject}"
    ),
)


def disk_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each disk that is not running, hangs or reports a fault, and list the unchecked disks."""
    for node in cluster.responding_nodes:
        disks = node[DISKS].or_else(())
        for disk in disks:
            if disk.states and _HEALTHY.isdisjoint(disk.states):
                yield from _state_findings(cluster, node, disk)
            elif disk.smart is None:
                continue
            elif disk.smart.or_none:
                yield from _smart_findings(cluster, node, disk, disk.smart.value)
            elif is_hanging(node, disk.smart):
                yield _disk_finding(cluster, node, disk, DISK_UNRESPONSIVE, "does not respond: smartctl timed out")
            else:
                yield unread_probe_finding(node, disk.smart)
        yield from _nvme_path_findings(cluster, node, disks)
        yield from _unchecked_findings(node, disks)


def _state_findings(cluster: Cluster, node: ClusterNode, disk: Disk) -> Iterator[Finding]:
    states = " and ".join(dict.fromkeys(disk.states))
    if not _TEMPORARY.isdisjoint(disk.states):
        yield _disk_finding(cluster, node, disk, DISK_UNRESPONSIVE, f"does not respond: its state is {states}")
    elif not _is_reported_as_member(node, disk):
        fault = f"is {states}" if states in ("offline", "dead") else f"is offline: its state is {states}"
        yield _disk_finding(cluster, node, disk, DISK_OFFLINE, fault)


def _nvme_path_findings(cluster: Cluster, node: ClusterNode, disks: tuple[Disk, ...]) -> Iterator[Finding]:
    """Yield one finding for all namespaces that have lost some of their controllers."""
    degraded = [disk for disk in disks if _HEALTHY.intersection(disk.states) and not _HEALTHY.issuperset(disk.states)]
    if degraded:
        names = [disk.name for disk in degraded]
        evidence = [f"{disk.name}: controller states: {listed(disk.states)}" for disk in degraded]
        message = f"{node.name} has lost an NVMe path to {listed(names)}"
        yield on_block_device(cluster, node, *names).finding(PATH_LOST, node.name, message, evidence, _NVME_PATH_FIX)


def _unchecked_findings(node: ClusterNode, disks: tuple[Disk, ...]) -> Iterator[Finding]:
    reasons = {disk.name: reason for disk in disks if (reason := _why_unchecked(disk))}
    if reasons:
        by_reason = grouped((reason, name) for name, reason in reasons.items())
        evidence = [f"{listed(names)}: {reason}" for reason, names in by_reason.items()]
        message = f"the health of {count(len(reasons), 'disk')} on {node.name} was not checked: {listed(list(reasons))}"
        yield DISKS_NOT_CHECKED.finding(node.name, message, evidence)


def _why_unchecked(disk: Disk) -> str:
    smart = disk.smart.or_none if disk.smart else None
    if smart and smart.passed is None:
        return smart.message or "SMART is not supported or is disabled"
    return _SKIP_REASONS.get(disk.skipped, disk.skipped)


def _smart_findings(cluster: Cluster, node: ClusterNode, disk: Disk, smart: Smart) -> Iterator[Finding]:
    pending = [count(smart.pending_sectors, "unreadable sector")] if smart.pending_sectors else []
    damage = _damage(smart)
    if smart.passed is False or smart.critical_warning:
        evidence = [
            *_nvme_warnings(smart.critical_warning),
            *(f"{attribute} has reached its threshold" for attribute in smart.failing_attributes),
            *filter(None, [smart.message]),
            *pending,
            *damage,
        ]
        fix = _COOLING_FIX if smart.critical_warning == _NVME_TEMPERATURE else ()
        yield _disk_finding(cluster, node, disk, DISK_FAILING, "has failed its health check", *evidence, fix=fix)
    elif pending:
        reallocated = [count(smart.reallocated_sectors, "reallocated sector")] if smart.reallocated_sectors else []
        evidence = list(dict.fromkeys([*reallocated, *damage]))
        yield _disk_finding(cluster, node, disk, UNREADABLE_SECTORS, f"has {pending[0]}", *evidence)
    elif damage:
        yield _disk_finding(cluster, node, disk, DISK_FAILING, f"has {damage[0]}", *damage[1:])


def _nvme_warnings(bits: int) -> list[str]:
    unknown = [f"critical warning {bits:#04x}"] if bits >> len(_NVME_WARNINGS) else []
    return [*(text for bit, text in enumerate(_NVME_WARNINGS) if bits >> bit & 1), *unknown]


def _damage(smart: Smart) -> list[str]:
    """Return the signs of failure that the disk's overall result does not include."""
    counters = (
        (0 if smart.is_ssd else smart.reallocated_sectors, _MAX_REALLOCATED, "reallocated sector"),
        (smart.grown_defects, _MAX_GROWN_DEFECTS, "grown defect"),
        (smart.media_errors, _MAX_MEDIA_ERRORS, "media error"),
    )
    found = [count(number, noun) for number, limit, noun in counters if number >= limit]
    return found + ([f"a failed self-test ({smart.failed_self_test})"] if smart.failed_self_test else [])


def _disk_finding(
    cluster: Cluster, node: ClusterNode, disk: Disk, kind: Kind, fault: str, *evidence: str, fix: Fix = ()
) -> Finding:
    risk, device = on_block_device(cluster, node, disk.name), _block_device(node, disk)
    # The serial number is on the disk's label, whereas its name can change at the next boot.
    identity = [f"serial number or WWN: {device.identifiers[0]}"] if device and device.identifiers else []
    message = f"disk {disk.name} on {node.name} {fault}"
    return risk.finding(kind, node.name, message, [*evidence, *identity], fix, device=f"/dev/{disk.name}")


def _block_device(node: ClusterNode, disk: Disk) -> BlockDevice | None:
    return next((device for device in node[BLOCK_DEVICES].or_else(()) if device.name == disk.name), None)


def _is_reported_as_member(node: ClusterNode, disk: Disk) -> bool:
    """Check that the disk belongs to a degraded pool or array, which keeps running and has its own finding."""
    device, states = _block_device(node, disk), node[POOL_STATES][0].or_else({})
    failed = {member for array in faulty_md_arrays(node) for member in array.failed}
    parts = device.with_descendants() if device else ()
    return any(states.get(part.pool) == DEGRADED or part.kernel_name in failed for part in parts)
