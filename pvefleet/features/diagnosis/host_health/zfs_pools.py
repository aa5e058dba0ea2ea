"""Findings about ZFS pools: their state, which ``cluster.status`` includes, and the errors of pools that are ONLINE."""

from __future__ import annotations

__lazy_modules__ = ["pvefleet.features.diagnosis.host_health.guests_at_risk"]

from collections.abc import Iterator

from pvefleet.core.advice import native_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.disks import (
    POOL_DATA_ERRORS,
    POOL_DEGRADED,
    POOL_DEVICE_ERRORS,
    POOL_STOPPED,
    POOL_UNRESPONSIVE,
)
from pvefleet.core.formatting import count, listed
from pvefleet.facts.observation import Seen
from pvefleet.facts.storage.zfs_pools import DEGRADED, ONLINE
from pvefleet.features.diagnosis.host_health.failed_probes import is_hanging, unread_probe_finding
from pvefleet.features.diagnosis.host_health.guests_at_risk import on_pool
from pvefleet.features.diagnosis.sources.pool_health import POOL_ERRORS, POOL_STATES, PoolDevice, PoolStatus
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode

_USABLE = frozenset({ONLINE, "AVAIL", "INUSE"})
_RESILVER_FIX = (
    remark("Do not remove a disk until the resilver has finished"),
    native_step("Show its progress on {subject}", "zpool status {pool}", node="{subject}"),
)


def pool_state_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each pool that is not ONLINE, on the nodes for which POOL_STATES was read."""
    for node in cluster.responding_nodes:
        states, details = node[POOL_STATES][0].or_else({}), node[POOL_STATES][1].or_none
        for pool, state in states.items():
            if state == DEGRADED:
                status = details.statuses.get(pool) if details else None
                yield _degraded_finding(cluster, node, pool, status)
                if status and status.or_none and status.value.data_errors:
                    yield from _error_findings(cluster, node, pool, status.value)
            elif state != ONLINE:
                devices = details.failed_devices.get(pool, ()) if details else ()
                yield _stopped_finding(cluster, node, pool, state, devices)


def pool_error_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield the findings about pools that are ONLINE, but have errors or do not respond."""
    for node in cluster.responding_nodes:
        details = node[POOL_ERRORS].or_none
        for pool, status in details.statuses.items() if details else ():
            if status.or_none:
                yield from _error_findings(cluster, node, pool, status.value)
            elif is_hanging(node, status):
                message = f"ZFS pool {pool} on {node.name} does not respond: zpool status timed out"
                yield on_pool(cluster, node, pool).finding(POOL_UNRESPONSIVE, node.name, message)
            else:
                yield unread_probe_finding(node, status)


def _degraded_finding(cluster: Cluster, node: ClusterNode, pool: str, seen: Seen[PoolStatus] | None) -> Finding:
    status = seen.or_none if seen else None
    message = f"ZFS pool {pool} on {node.name} is degraded"
    if status is None:
        reason = f": {seen.problem.message}" if seen and seen.problem else ""
        evidence = [f"the failed disk is unknown{reason}"]
    else:
        unhealthy = _unhealthy_devices(status)
        evidence = [_describe(device) for device in unhealthy]
        if failed := [device for device in unhealthy if device.state not in _USABLE]:
            message += f": {listed([f'{_former_name(device)} is {device.state}' for device in failed])}"
    resilvering = status is not None and status.resilvering
    evidence += ["a resilver is in progress"] if resilvering else []
    fix = _RESILVER_FIX if resilvering else ()
    return on_pool(cluster, node, pool).finding(POOL_DEGRADED, node.name, message, evidence, fix, pool=pool)


def _stopped_finding(cluster: Cluster, node: ClusterNode, pool: str, state: str, devices: tuple[str, ...]) -> Finding:
    errors = f"I/O errors on {listed(devices)}" if devices else "the kernel log does not name the failed disk"
    message = f"ZFS pool {pool} on {node.name} is {state}"
    return on_pool(cluster, node, pool).finding(POOL_STOPPED, node.name, message, [errors], pool=pool)


def _error_findings(cluster: Cluster, node: ClusterNode, pool: str, status: PoolStatus) -> Iterator[Finding]:
    """Yield a finding for permanent data errors, or else for the errors of devices."""
    devices = _unhealthy_devices(status)
    if status.data_errors:
        kind, fault = POOL_DATA_ERRORS, count(status.data_errors, "permanent data error")
    elif devices:
        kind, fault = POOL_DEVICE_ERRORS, f"errors on {listed([_former_name(disk) for disk in devices])}"
    else:
        return
    message = f"ZFS pool {pool} on {node.name} has {fault}"
    yield on_pool(cluster, node, pool).finding(kind, node.name, message, map(_describe, devices), pool=pool)


def _unhealthy_devices(status: PoolStatus) -> list[PoolDevice]:
    """Return the disks that have failed or have errors; or else the group, to which RAID-Z charges unclear errors."""
    unhealthy = [device for device in status.devices if device.state not in _USABLE or _errors(device)]
    return [device for device in unhealthy if device.is_disk] or unhealthy


def _errors(device: PoolDevice) -> list[str]:
    counters = {"read": device.read_errors, "write": device.write_errors, "checksum": device.checksum_errors}
    return [count(number, f"{kind} error") for kind, number in counters.items() if number]


def _former_name(device: PoolDevice) -> str:
    """Return the path that a missing disk had, because ZFS lists such a disk by its GUID."""
    return device.note.removeprefix("was ") if device.note.startswith("was ") else device.name


def _describe(device: PoolDevice) -> str:
    role = f" ({device.role})" if device.role else ""
    return f"{device.name}{role}: {', '.join(filter(None, (device.state, *_errors(device), device.note)))}"
