"""Findings about LVM thin pools."""

from __future__ import annotations

__lazy_modules__ = ["pvefleet.features.diagnosis.host_health"]

from collections.abc import Iterator
from dataclasses import replace

from pvefleet.core.finding import Finding
from pvefleet.core.findings.guests import VM_PAUSED_BY_IO_ERROR
from pvefleet.features.diagnosis.host_health import guests_at_risk
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.thin_pools import PoolFault, pool_faults


def thin_pool_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each thin pool that is nearly full, full or damaged."""
    for node in cluster.responding_nodes:
        for fault in pool_faults(node):
            risk = _at_risk(cluster, node, fault)
            yield fault.finding([risk.evidence], risk.vmids)


def with_thin_pool_as_cause(cluster: Cluster, finding: Finding) -> Finding:
    """Return a finding about paused VMs that also names the stopped thin pools that may hold their disks."""
    if finding.code != VM_PAUSED_BY_IO_ERROR:
        return finding
    causes = []
    for node in cluster.responding_nodes:
        states = node.guest_states.value.vms if node.guest_states.is_read else {}
        paused = [vm for vmid, vm in states.items() if str(vmid) in finding.affected]
        used = {vm.volumes[disk].partition(":")[0] for vm in paused for disk in vm.failed_disks if disk in vm.volumes}
        for fault in pool_faults(node) if paused else ():
            if fault.stops_writes and (not used or used.intersection(_at_risk(cluster, node, fault).storages)):
                causes.append(f"thin pool {fault.name} {fault.description}")
    return replace(finding, message="; ".join((finding.message, *causes)))


def storages_with_thin_pool_finding(cluster: Cluster, node: ClusterNode) -> set[str]:
    """Return the storages of *node* whose lack of space :func:`thin_pool_findings` reports."""
    return {storage for fault in pool_faults(node) for storage in _at_risk(cluster, node, fault).storages}


def _at_risk(cluster: Cluster, node: ClusterNode, fault: PoolFault) -> guests_at_risk.AtRisk:
    return guests_at_risk.on_volume_group(cluster, node, fault.pool.volume_group, thin_pool=fault.pool.name)
