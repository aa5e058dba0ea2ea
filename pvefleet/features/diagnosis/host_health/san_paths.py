"""Findings about lost iSCSI sessions and multipath paths."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from pvefleet.core.finding import Finding
from pvefleet.core.findings.disks import ALL_PATHS_LOST, ISCSI_SESSION_DOWN, PATH_LOST
from pvefleet.core.formatting import listed
from pvefleet.core.storage.types import uses_kernel_initiator
from pvefleet.facts.storage.device_mapper import MultipathDevice
from pvefleet.features.diagnosis.host_health.guests_at_risk import AtRisk, on_block_device, on_storage
from pvefleet.features.diagnosis.sources.iscsi_sessions import ISCSI_SESSIONS, IscsiSession
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode


def path_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield the findings about each node's paths. A lost session below a multipath device counts as a lost path."""
    for node in cluster.responding_nodes:
        mapped = node.mapped_devices.or_none
        devices = mapped.multipath if mapped else ()
        down = [session for session in node[ISCSI_SESSIONS].or_else(()) if session.state != "LOGGED_IN"]
        yield from _multipath_findings(cluster, node, devices, down)
        paths = {path for device in devices for path in (*device.active, *device.failed)}
        for session in down:
            if session.disks and paths.isdisjoint(session.disks):
                risk = _at_risk(cluster, node, session.disks, [session])
                message = f"{node.name} has lost its {_describe(session)}"
                yield risk.finding(ISCSI_SESSION_DOWN, node.name, message, [f"disks: {listed(session.disks)}"])


def _multipath_findings(
    cluster: Cluster, node: ClusterNode, devices: Sequence[MultipathDevice], down: Sequence[IscsiSession]
) -> Iterator[Finding]:
    """Yield at most one finding of each kind, because one cable takes a path from every LUN."""
    unreachable = {disk for session in down for disk in session.disks}
    lost = {device: sorted({*device.failed, *unreachable.intersection(device.active)}) for device in devices}
    without_path = [device for device in devices if unreachable.issuperset(device.active)]
    degraded = [device for device in devices if lost[device] and device not in without_path]
    for kind, affected, amount in ((ALL_PATHS_LOST, without_path, "all paths"), (PATH_LOST, degraded, "a path")):
        if not affected:
            continue
        names = [device.name for device in affected]
        sessions = [session for session in down if any(set(lost[device]) & set(session.disks) for device in affected)]
        evidence = [
            *(f"{device.name}: failed paths: {listed(lost[device]) or 'all are removed'}" for device in affected),
            *(f"the {_describe(session)} is down" for session in sessions),
        ]
        message = f"{node.name} has lost {amount} to multipath device{'s' if names[1:] else ''} {listed(names)}"
        yield _at_risk(cluster, node, names, sessions).finding(kind, node.name, message, evidence)


def _at_risk(cluster: Cluster, node: ClusterNode, devices: Iterable[str], sessions: Sequence[IscsiSession]) -> AtRisk:
    """Return what is stored on *devices*, and the guests that use the LUNs of the sessions' targets directly."""
    targets = {session.target for session in sessions}
    direct = [
        storage.id
        for storage in cluster.storages_on(node)
        if uses_kernel_initiator(storage) and storage.get("target") in targets
    ]
    return on_storage(cluster, node, *direct) | on_block_device(cluster, node, *devices)


def _describe(session: IscsiSession) -> str:
    return f"iSCSI session to {session.target} at {session.portal}"
