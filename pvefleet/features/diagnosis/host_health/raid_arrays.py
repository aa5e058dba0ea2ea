"""Findings about md arrays and the RAID volumes of LVM."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.advice import Fix, manual_step, native_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.disks import RAID_DEGRADED, RAID_FAILED
from pvefleet.core.findings.kind import Kind
from pvefleet.core.formatting import listed
from pvefleet.facts.storage.device_mapper import ACTIVE, INACTIVE, RaidArray
from pvefleet.features.diagnosis.host_health import guests_at_risk
from pvefleet.features.diagnosis.sources.raid_arrays import RAID_ARRAYS
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode

_TOLERATED_LOSSES = {"raid0": 0, "raid4": 1, "raid5": 1, "raid6": 2}
"""A mirror needs one member. Whether RAID 10 survives depends on which members are lost, so its state decides."""
_GUEST_DISKS = ("zd", "rbd")
_KEEP_DISKS = remark("Do not remove a disk until the rebuild has finished")
_REBUILD_FIX = (_KEEP_DISKS, native_step("Show its progress on {subject}", "cat /proc/mdstat", node="{subject}"))
_NOT_STARTED_FIX = (
    manual_step("stop it with mdadm --stop", condition="If the array belongs to a guest or to another system"),
    native_step("Find out which members are missing, on {subject}", "mdadm --detail {device}", node="{subject}"),
)
_LIST_VOLUMES = native_step(
    "List the volumes and their disks on {subject}", "lvs -a -o +devices,lv_health_status", node="{subject}"
)
_REPAIR_VOLUME = manual_step("Replace the failed disk, and repair the volume with lvconvert --repair")


def raid_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each array that is not active and complete, or has a failed member."""
    for node in cluster.responding_nodes:
        for array in faulty_md_arrays(node):
            fix = _REBUILD_FIX if array.recovery else () if array.level else _NOT_STARTED_FIX
            yield _finding(cluster, node, array, "RAID array", () if _has_failed(array) else fix)
        mapped = node.mapped_devices.or_none
        for array in filter(_is_faulty, mapped.raid_volumes if mapped else ()):
            first = RAID_FAILED.fix[0] if _has_failed(array) else _KEEP_DISKS if array.recovery else _REPAIR_VOLUME
            yield _finding(cluster, node, array, "LVM RAID volume", (first, _LIST_VOLUMES))


def faulty_md_arrays(node: ClusterNode) -> list[RaidArray]:
    """Return the md arrays that have a finding. A guest's array that the node has assembled from its disks has none."""
    return [
        array
        for array in node[RAID_ARRAYS].or_else(())
        if _is_faulty(array) and not any(member.startswith(_GUEST_DISKS) for member in array.members)
    ]


def _is_faulty(array: RaidArray) -> bool:
    return array.state != ACTIVE or array.working < array.wanted or bool(array.failed)


def _has_failed(array: RaidArray) -> bool:
    """Check that the array has stopped working. One that was never started may be left over on a reused disk."""
    if array.state != ACTIVE:
        return array.state != INACTIVE or bool(array.level)
    return array.wanted - array.working > _TOLERATED_LOSSES.get(array.level, max(array.wanted - 1, 0))


def _finding(cluster: Cluster, node: ClusterNode, array: RaidArray, noun: str, fix: Fix) -> Finding:
    risk, (kind, fault) = guests_at_risk.on_block_device(cluster, node, array.name), _fault(array)
    cause = f"{listed(array.failed)} failed" if array.failed else f"it has only {listed(array.members) or 'metadata'}"
    if array.recovery and kind == RAID_DEGRADED:
        cause = f"it is being rebuilt ({array.recovery})"
    elif not array.failed and array.level and len(array.members) >= array.wanted:
        cause = f"its members are {listed(array.members)}"
    in_sync = [f"{array.level}: {array.working} of {array.wanted} members are in sync"] if array.wanted else []
    message = f"{noun} {array.name} on {node.name} {fault}: {cause}"
    return risk.finding(kind, node.name, message, in_sync, fix, device=f"/dev/{array.name}")


def _fault(array: RaidArray) -> tuple[Kind, str]:
    kind = RAID_FAILED if _has_failed(array) else RAID_DEGRADED
    if array.state != ACTIVE:
        return kind, f"is {array.state}"
    if kind == RAID_FAILED:
        return kind, "has lost too many members"
    return kind, "is degraded" if array.working < array.wanted else "has lost a member or spare"
