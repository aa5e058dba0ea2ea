"""Storages and network mounts that hang, fail or are offline."""

from __future__ import annotations

__lazy_modules__ = ["pvefleet.features.diagnosis.host_health.guests_at_risk"]

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from parsers.storage_cfg import Storage
from pvefleet.core.advice import manual_step, native_step, remark
from pvefleet.core.failure import Failure, ObjectKind
from pvefleet.core.failure_reason import first_specific_error
from pvefleet.core.finding import Finding
from pvefleet.core.findings.storage import GUESTS_ON_HUNG_STORAGE, MOUNT_HANGS, STORAGE_MAY_HANG, STORAGE_NOT_ONLINE
from pvefleet.core.formatting import listed
from pvefleet.core.storage.types import directory_of, type_of
from pvefleet.features.diagnosis.host_health.failed_probes import is_hanging
from pvefleet.features.diagnosis.host_health.guests_at_risk import AtRisk, on_mount, on_storage
from pvefleet.features.diagnosis.sources.mounts import MOUNTS, Mount
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode

_MISSED_UPDATES_SECONDS = 30
"""pvestatd queries all storages every 10 s, and publishes nothing while one of them blocks."""
_MOUNT_ROOT = "/mnt/pve/"
_REPAIR_SERVER = (
    remark("Leave the guests running, and do not run df or list the mount"),
    manual_step("Repair the server or the network path to it"),
    native_step("Then check the storage on {node}", "pvesm status --storage {subject}", node="{node}"),
)
"""The runbook storage-hangs does not apply to a directory storage on a share that the operator has mounted."""


def hung_mount_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield one finding for each storage whose mount does not respond, and one for each node with other such mounts."""
    for name, mounts in hung_storages(cluster).items():
        yield _storage_finding(cluster, name, mounts)
    for node in cluster.responding_nodes:
        if others := [mount for mount in _hung_mounts(node) if not _storages_on(cluster, node, mount)]:
            at_risk = on_mount(cluster, node, *(mount.directory for mount in others))
            subject = f"mount {others[0].directory} does" if len(others) == 1 else f"{len(others)} network mounts do"
            message = f"{subject} not respond on {node.name}"
            yield at_risk.finding(MOUNT_HANGS, node.name, message, map(_describe, others))


def hung_storages(cluster: Cluster) -> dict[str, dict[str, Mount]]:
    """Return the mount that does not respond, by storage and node."""
    found: dict[str, dict[str, Mount]] = {}
    for node in cluster.responding_nodes:
        for mount in _hung_mounts(node):
            for name in _storages_on(cluster, node, mount):
                found.setdefault(name, {})[node.name] = mount
    return found


def suspected_storages(cluster: Cluster) -> dict[str, list[str]]:
    """Return the network storages that may be blocking ``pvesm status``, with the nodes on which it timed out."""
    found: dict[str, list[str]] = {}
    for node in cluster.responding_nodes:
        if not is_hanging(node, node.probed_storage_states) or not node[MOUNTS].is_read or _hung_mounts(node):
            continue
        responding = {mount.directory for mount in node[MOUNTS].value}
        for storage in _remote_storages(cluster, node):
            if directory_of(storage) not in responding:
                found.setdefault(storage.id, []).append(node.name)
    return found


def suspected_storage_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each of the :func:`suspected_storages`."""
    for name, nodes in suspected_storages(cluster).items():
        message = f"storage {name} may be hanging: pvesm status timed out on {listed(nodes)}"
        yield STORAGE_MAY_HANG.finding(name, message)


def offline_storage_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield one finding for each storage that is offline on any node, unless its hung mount has a finding."""
    offline: dict[str, list[str]] = {}
    hung = hung_storages(cluster)
    for node in cluster.responding_nodes:
        for storage in node.probed_storage_states.or_else(()):
            if storage.status == "inactive":
                offline.setdefault(storage.name, []).append(node.name)
    for name, nodes in offline.items():
        if not set(nodes) <= set(hung.get(name, ())):
            others = [other for other in offline if other != name and nodes[0] in offline[other]]
            yield _offline_finding(with_advice_facts(cluster), name, nodes, others)


def _offline_finding(cluster: Cluster, name: str, nodes: Sequence[str], also_offline: Sequence[str]) -> Finding:
    """Quote the error of ``pvesm status``. An error that names no storage is quoted only if there is no choice."""
    node = cluster.node(nodes[0])
    lines = node.storage_errors
    own = [line for line in lines if re.search(rf"(?<![\w-]){re.escape(name)}(?![\w-])", line)]
    error = first_specific_error(own if also_offline else lines)
    evidence = [f"pvesm status on {node.name}: {error}"] if error else []
    if jobs := [job.id for job in node.backup_jobs.or_else(()) if job.enabled and job.storage == name]:
        evidence.append(f"backup jobs that need this storage: {listed(jobs)}")
    message = f"storage {name} is not online on {listed(nodes)}"
    failure = Failure(ObjectKind.STORAGE, name, tuple(nodes), errors=(error,), reason=error, is_lasting=bool(error))
    return replace(STORAGE_NOT_ONLINE.finding(name, message, evidence, node=node.name), failure=failure)


def has_blocked_storage(node: ClusterNode) -> bool:
    """Check that a mount of *node* does not respond, or that ``pvesm status`` hangs there."""
    return bool(_hung_mounts(node)) or is_hanging(node, node.probed_storage_states)


def needs_storage_query(cluster: Cluster, node: ClusterNode) -> bool:
    """Check that the cheap sources suggest a storage fault that only ``pvesm status`` can confirm.

    pvestatd mounts each enabled network storage and publishes its usage, unless that storage is offline or any storage
    blocks. A hung mount needs no confirmation. Overload can also delay the statistics, but does not rule out a fault.
    """
    statistics, mounts = node.published_usage.or_none, node[MOUNTS]
    if statistics is None or not mounts.is_read or statistics.silent_seconds is None or _hung_mounts(node):
        return False
    storages, mounted = _remote_storages(cluster, node), {mount.directory for mount in mounts.value}
    if any(type_of(storage).is_mounted and directory_of(storage) not in mounted for storage in storages):
        return True
    is_silent = statistics.silent_seconds >= _MISSED_UPDATES_SECONDS
    return is_silent or any(storage.id not in statistics.storages for storage in storages)


def _remote_storages(cluster: Cluster, node: ClusterNode) -> list[Storage]:
    return [storage for storage in cluster.storages_on(node) if type_of(storage).is_share and not storage.disabled]


def _storage_finding(cluster: Cluster, name: str, mounts: Mapping[str, Mount]) -> Finding:
    at_risk, is_in_use = AtRisk(), False
    nodes_by_state: dict[str, list[str]] = {}
    for node_name, mount in mounts.items():
        node = cluster.node(node_name)
        is_whole_mount = _storages_on(cluster, node, mount) == (name,)
        on_node = on_mount(cluster, node, mount.directory) if is_whole_mount else on_storage(cluster, node, name)
        running = node.guest_processes.or_none
        is_in_use |= running is not None and not running.with_process.isdisjoint(on_node.vmids)
        at_risk |= AtRisk((), on_node.vmids, on_node.is_complete)
        nodes_by_state.setdefault(_describe(mount), []).append(node_name)
    evidence = [f"{listed(nodes)}: {state}" for state, nodes in nodes_by_state.items()]
    storage = cluster.storages.or_else({}).get(name)
    fix = GUESTS_ON_HUNG_STORAGE.fix if storage is None or type_of(storage).is_mounted else _REPAIR_SERVER
    kind = GUESTS_ON_HUNG_STORAGE if is_in_use else STORAGE_NOT_ONLINE
    message = f"storage {name} does not respond on {listed(list(mounts))}"
    return at_risk.finding(kind, name, message, evidence, fix, node=next(iter(mounts)))


def _hung_mounts(node: ClusterNode) -> list[Mount]:
    return [mount for mount in node[MOUNTS].or_else(()) if mount.hangs or mount.error]


def _storages_on(cluster: Cluster, node: ClusterNode, mount: Mount) -> tuple[str, ...]:
    """Return the storages on a mount. Without storage.cfg, Proxmox VE's default mount point gives the name."""
    if not cluster.storages.is_read and mount.directory.startswith(_MOUNT_ROOT):
        return (mount.directory.removeprefix(_MOUNT_ROOT).partition("/")[0],)
    return on_mount(cluster, node, mount.directory).storages


def _describe(mount: Mount) -> str:
    state = f"fails with '{mount.error}'" if mount.error else "hangs"
    return f"{mount.directory} ({mount.type}, {mount.device}) {state}"
