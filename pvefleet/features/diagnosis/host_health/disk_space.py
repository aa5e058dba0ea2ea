"""A root disk that is full, out of inodes or read-only, and storages that are full."""

from __future__ import annotations

__lazy_modules__ = ["pvefleet.features.diagnosis.host_health.guests_at_risk"]

from collections.abc import Iterator

from pvefleet.core.advice import manual_step, native_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.storage import DISK_FULL, ROOT_READ_ONLY
from pvefleet.core.formatting import size
from pvefleet.core.storage.operations import is_preallocated
from pvefleet.facts.host.usage import Usage
from pvefleet.features.diagnosis.host_health.guests_at_risk import AtRisk, on_mount, on_storage
from pvefleet.features.diagnosis.host_health.thin_pools import storages_with_thin_pool_finding
from pvefleet.features.diagnosis.sources.log_disk import LOG_DISK
from pvefleet.features.diagnosis.sources.mounts import MOUNTS, mount_of
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.write_failures import is_reset_by_full_disk, reset_warning

FULL_SHARE = 0.95
"""The used share from which a disk or storage counts as full. The runbook disk-full uses the same limit."""
_MIN_FREE_BYTES = 100 * 2**20
"""The minimum free space on a node's root disk."""
_READ_ONLY_OPTIONS = frozenset({"ro", "emergency_ro", "shutdown"})
"""Recent kernels keep ``rw`` when ext4 stops writing after an error, and add one of the other options."""
_FREE_LOG_SPACE = (
    native_step("Find the largest logs on {node}", "du -xah /var/log | sort -h | tail", node="{node}"),
    manual_step("Delete old logs, or enlarge the file system"),
)


def disk_space_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each node with a read-only root disk, and one for each node that lacks space or inodes."""
    for node in cluster.responding_nodes:
        yield from _read_only_findings(cluster, node)
        root = [] if is_reset_by_full_disk(node) else list(_root_problems(node))
        full = {name: usage for name, usage in storage_usage(cluster, node).items() if usage.share >= FULL_SHARE}
        for name in storages_with_thin_pool_finding(cluster, node) | _preallocated_storages(cluster, node):
            full.pop(name, None)
        if problems := [*root, *(f"storage {name} is {usage.share:.0%} full" for name, usage in full.items())]:
            at_risk = (on_mount(cluster, node, "/") if root else AtRisk()) | on_storage(cluster, node, *full)
            yield DISK_FULL.finding(node.name, f"{node.name}: {problems[0]}", [*problems[1:], at_risk.evidence])


def log_disk_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each node whose separate file system for /var/log is full."""
    for node in cluster.responding_nodes:
        disk = node[LOG_DISK].or_none
        if disk is None or any(_root_problems(node)):
            continue
        if (share := max(disk.space.share, disk.inodes.share)) >= FULL_SHARE:
            message = f"{node.name}: the file system of /var/log is {share:.0%} full"
            evidence = ["a start, migration or backup fails if it cannot write its task log"]
            yield DISK_FULL.finding(f"{node.name}:/var/log", message, evidence, fix=_FREE_LOG_SPACE, node=node.name)


def storage_usage(cluster: Cluster, node: ClusterNode) -> dict[str, Usage]:
    """Return the usage of a node's active storages: from ``pvesm status`` if it was read, otherwise from pvestatd."""
    if node.storage_states.is_read:
        rows = node.storage_states.value
        return {row.name: Usage(row.total * 1024, (row.total - row.available) * 1024) for row in rows if row.total}
    statistics, configured = node.published_usage.or_none, cluster.storages.or_none
    published = statistics.storages if statistics else {}
    # pmxcfs keeps the last value of a storage for some minutes after it was removed or disabled.
    return {
        name: usage
        for name, usage in sorted(published.items())
        if usage.total and (configured is None or (name in configured and not configured[name].disabled))
    }


def _preallocated_storages(cluster: Cluster, node: ClusterNode) -> set[str]:
    """Return the thick LVM storages, on which no guest can run out of space. Only ``cluster.check`` reports them."""
    if node.storage_states.is_read:
        return set()
    return {storage.id for storage in cluster.storages_on(node) if is_preallocated(storage)}


def _root_problems(node: ClusterNode) -> Iterator[str]:
    disk = node.root_disk.or_none
    if disk is None:
        free = node.free_database_bytes.or_none
        if free is not None and free < _MIN_FREE_BYTES:
            yield f"the root disk has only {size(free)} free"
        return
    if disk.space.free < _MIN_FREE_BYTES or disk.space.share >= FULL_SHARE:
        yield f"the root disk has only {size(disk.space.free)} free ({disk.space.share:.0%} full)"
    if disk.inodes.share >= FULL_SHARE:
        left = f"only {disk.inodes.free}" if disk.inodes.free else "no"
        yield f"the root disk has {left} free inodes ({disk.inodes.share:.0%} used)"


def _read_only_findings(cluster: Cluster, node: ClusterNode) -> Iterator[Finding]:
    root = mount_of("/", node[MOUNTS].or_else(()))
    if root is not None and (options := root.options & _READ_ONLY_OPTIONS):
        evidence = [f"{root.device} ({root.type}) has the mount option {min(options)}"]
        message = f"the root file system of {node.name} is read-only{reset_warning(node)}"
        yield on_mount(cluster, node, "/").finding(ROOT_READ_ONLY, node.name, message, evidence)
