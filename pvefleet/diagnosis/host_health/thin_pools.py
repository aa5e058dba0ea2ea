"""Findings about LVM thin pools."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from pvefleet.core.finding import Finding
from pvefleet.diagnosis.host_health import guests_at_risk
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.guests.machine_states import MACHINE_STATES
from pvefleet.facts.storage.device_mapper import MAPPED_DEVICES, POOLS_OF_PAUSED_VMS, ThinPool
from pvefleet.findings.disks import THIN_POOL_FAILED, THIN_POOL_FULL, THIN_POOL_NEARLY_FULL
from pvefleet.findings.guests import VM_PAUSED_BY_IO_ERROR
from pvefleet.findings.kind import Kind

_DATA_LIMIT = 0.95
_METADATA_LIMIT = 0.90


def thin_pool_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield a finding for each thin pool that is nearly full, full or damaged."""
    for node in facts.responding_nodes:
        for pool in _thin_pools(node):
            if (fault := _fault(pool)) is None:
                continue
            kind, description = fault
            name = f"{pool.volume_group}/{pool.name}"
            risk = guests_at_risk.on_volume_group(facts, node, pool.volume_group, thin_pool=pool.name)
            usage = f"data {pool.data_used:.1%}, metadata {pool.metadata_used:.1%}, mode {pool.mode}"
            evidence = [risk.evidence] if pool.mode == "failed" else [usage, risk.evidence]
            message = f"thin pool {name} on {node.name} {description}"
            yield kind.finding(node.name, message, evidence, affected=risk.vmids, pool=name)


def with_thin_pool_as_cause(facts: ClusterFacts, finding: Finding) -> Finding:
    """Return a finding about paused VMs that also names the stopped thin pools that may hold their disks."""
    if finding.code != VM_PAUSED_BY_IO_ERROR:
        return finding
    causes = []
    for node in facts.responding_nodes:
        seen = node.get(MACHINE_STATES)
        states = seen.value.vms if seen and seen.value else {}
        paused = [vm for vmid, vm in states.items() if str(vmid) in finding.affected]
        used = {vm.volumes[disk].partition(":")[0] for vm in paused for disk in vm.failed_disks if disk in vm.volumes}
        for pool in _thin_pools(node) if paused else ():
            fault = _fault(pool)
            if fault is None or fault[0] == THIN_POOL_NEARLY_FULL:
                continue
            storages = guests_at_risk.on_volume_group(facts, node, pool.volume_group, thin_pool=pool.name).storages
            if not used or used.intersection(storages):
                causes.append(f"thin pool {pool.volume_group}/{pool.name} {fault[1]}")
    return replace(finding, message="; ".join((finding.message, *causes)))


def storages_with_thin_pool_finding(facts: ClusterFacts, node: NodeFacts) -> set[str]:
    """Return the storages of *node* whose lack of space :func:`thin_pool_findings` reports."""
    return {
        storage
        for pool in _thin_pools(node)
        if _fault(pool)
        for storage in guests_at_risk.on_volume_group(facts, node, pool.volume_group, thin_pool=pool.name).storages
    }


def _thin_pools(node: NodeFacts) -> tuple[ThinPool, ...]:
    seen, follow_up = node.get(MAPPED_DEVICES), node.get(POOLS_OF_PAUSED_VMS)
    if follow_up and follow_up.value:
        return follow_up.value
    return seen.value.thin_pools if seen and seen.value else ()


def _fault(pool: ThinPool) -> tuple[Kind, str] | None:
    """Return the pool's most serious fault. A pool without metadata space is read-only until it is extended."""
    is_metadata_full = pool.metadata_used >= 1 or (pool.mode == "ro" and pool.metadata_used >= _METADATA_LIMIT)
    no_metadata = "has run out of metadata space"
    faults = (
        (pool.mode == "failed", THIN_POOL_FAILED, "has failed"),
        (pool.needs_check and is_metadata_full, THIN_POOL_FAILED, f"{no_metadata} and needs a check"),
        (pool.needs_check, THIN_POOL_FAILED, "needs a check of its metadata"),
        (is_metadata_full, THIN_POOL_FULL, no_metadata),
        (pool.mode == "out_of_data_space" or pool.data_used >= 1, THIN_POOL_FULL, "has run out of data space"),
        (pool.mode == "ro", THIN_POOL_FAILED, "is read-only"),
        (pool.mode != "rw", THIN_POOL_FAILED, f"is in an unknown state ({pool.mode})"),
        (pool.metadata_used >= _METADATA_LIMIT, THIN_POOL_NEARLY_FULL, "has little metadata space left"),
        (pool.data_used >= _DATA_LIMIT, THIN_POOL_NEARLY_FULL, "has little data space left"),
    )
    return next(((kind, description) for applies, kind, description in faults if applies), None)
