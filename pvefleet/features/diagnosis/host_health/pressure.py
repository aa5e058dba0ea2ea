"""Nodes and containers that have been stalled for minutes by a lack of memory or by a saturated disk."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.finding import Finding
from pvefleet.core.findings.kernel import CONTAINER_MEMORY_PRESSURE, IO_PRESSURE, MEMORY_PRESSURE
from pvefleet.core.formatting import listed, size
from pvefleet.features.diagnosis.host_health.guests_at_risk import guest_label, on_block_device, running_guests
from pvefleet.features.diagnosis.sources.pressure import HIGH_IO_PERCENT, PRESSURE, DiskLoad, Pressure, Stalled
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode

_HIGH_MEMORY_PERCENT = 10
_MIN_AVAILABLE_SHARE = 0.1
_BUSY_PERCENT, _SLOW_MS = 90, 20
_MAX_DISKS = 3


def pressure_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield the findings about pressure. Swapping also saturates disks, so a lack of memory is reported alone."""
    for node in cluster.responding_nodes:
        if pressure := node[PRESSURE].or_none:
            yield from list(_memory_findings(cluster, node, pressure)) or _io_findings(cluster, node, pressure)


def _memory_findings(cluster: Cluster, node: ClusterNode, pressure: Pressure) -> Iterator[Finding]:
    """A container that thrashes at its own limit also raises the node's pressure, although the node has memory."""
    stalled = {vmid: stall for vmid, stall in pressure.containers.items() if stall.sustained >= _HIGH_MEMORY_PERCENT}
    available = f"available memory on {node.name}: {size(pressure.available_bytes)} of {size(pressure.total_bytes)}"
    if stalled and pressure.available_bytes >= pressure.total_bytes * _MIN_AVAILABLE_SHARE:
        for vmid, stall in sorted(stalled.items()):
            message = f"{guest_label(cluster, vmid)} on {node.name} is stalled by its own memory limit"
            evidence = [_describe_stall("memory", stall), available]
            yield CONTAINER_MEMORY_PRESSURE.finding(str(vmid), message, evidence, affected=[vmid], node=node.name)
    elif stalled or pressure.memory.sustained >= _HIGH_MEMORY_PERCENT:
        message = f"processes on {node.name} are stalled by a lack of memory"
        evidence = [_describe_stall("memory", pressure.memory), available]
        yield running_guests(node).finding(MEMORY_PRESSURE, node.name, message, evidence)


def _io_findings(cluster: Cluster, node: ClusterNode, pressure: Pressure) -> Iterator[Finding]:
    """Pressure alone is no fault: the kernel can count idle threads that wait on io_uring as waiting for I/O."""
    saturated = [
        disk
        for disk in pressure.disks
        if disk.busy_percent >= _BUSY_PERCENT and (disk.latency_ms is None or disk.latency_ms >= _SLOW_MS)
    ]
    if saturated and pressure.io.sustained >= HIGH_IO_PERCENT:
        names = [disk.name for disk in saturated]
        message = f"processes on {node.name} are stalled by I/O on {listed(names)}"
        evidence = [_describe_stall("I/O", pressure.io), *map(_describe_disk, saturated[:_MAX_DISKS])]
        yield on_block_device(cluster, node, *names).finding(IO_PRESSURE, node.name, message, evidence)


def _describe_stall(resource: str, stall: Stalled) -> str:
    return f"{resource} pressure: {stall.ten_seconds:.0f}% over 10 s, {stall.five_minutes:.0f}% over 5 minutes"


def _describe_disk(disk: DiskLoad) -> str:
    latency = "no request completed in 1 s" if disk.latency_ms is None else f"{disk.latency_ms:.0f} ms per request"
    return f"{disk.name}: {disk.busy_percent:.0f}% busy, {latency}"
