"""Find guests whose disks are missing on their own node while replicas remain on other nodes.

This happens if the node was reinstalled. If its pool is suspended or not imported, the disks may still exist, but the
replicas need the same protection. A disk on a node that was not read does not count as missing.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from parsers.guest_conf import GuestConf
from parsers.storage_cfg import Storage
from pvefleet.core.advice import Fix, manual_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.replication import ONLY_REPLICAS_REMAIN
from pvefleet.core.formatting import span
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.replicas.jobs import ReplicationView
from pvefleet.model.replicas.target_only import replicated_datasets
from pvefleet.model.replicas.unavailable_pools import UnavailablePool, unavailable_pool
from pvefleet.model.replicas.volumes import latest_common_snapshot, local_disks

_GUEST_DATASET = re.compile(r"/(?:vm|base|subvol|basevol)-([0-9]+)-disk-[^/]*$")
_TRANSITIONAL_LOCKS = frozenset({"create", "destroyed"})
"""The locks of guests whose disks are being created or removed."""


def disks_of(vmid: int, conf: GuestConf, storages: Mapping[str, Storage]) -> frozenset[str]:
    """Return the datasets of the guest's disks that are in use and are replicated."""
    copied = replicated_datasets(vmid, conf, storages)
    return frozenset(
        copied[volume.name]
        for volume in local_disks(conf, storages)
        if volume.name in copied and not volume.key.startswith("unused")
    )


@dataclass(frozen=True, slots=True)
class RemainingReplica:
    """A replica on *node*, with the Unix time of the latest snapshot that all its disks share, if there is one."""

    node: str
    synced_at: int | None


@dataclass(frozen=True, slots=True)
class WithoutDisks:
    """A guest whose disks are missing on its own node, while another node has replicas of them.

    Attributes:
        missing: the missing datasets.
        unavailable: the pool that hides the datasets; None if they are known not to exist.
        replicas: the replicas on other nodes, newest first.
    """

    vmid: int
    node: str
    missing: tuple[str, ...]
    unavailable: UnavailablePool | None
    replicas: tuple[RemainingReplica, ...]

    def age(self, view: ReplicationView) -> float | None:
        """Return the age in seconds of the newest usable replica, or None if none is usable."""
        best = self.replicas[0]
        return None if best.synced_at is None else view.owners[best.node].clock - best.synced_at


def without_disks(view: ReplicationView) -> Mapping[int, WithoutDisks]:
    """Return the guests whose data exists only on other nodes, by VMID."""
    if not view.storages.is_read or not view.guests.is_read:
        return {}
    found = {}
    for vmid, conf in view.configs.items():
        node = view.node_of(vmid)
        owner = view.owners.get(node)
        if owner is None or owner.disks is None or conf.get("lock") in _TRANSITIONAL_LOCKS:
            continue
        disks = disks_of(vmid, conf, view.storages.value)
        missing = disks - owner.disks
        if missing and (copies := tuple(_remaining_replicas(view, node, disks, missing))):
            pools = {name.partition("/")[0] for name in missing}
            unavailable = unavailable_pool(node, pools, owner.disks, owner.pool_states)
            found[vmid] = WithoutDisks(vmid, node, tuple(sorted(missing)), unavailable, copies)
    return found


@cached_per_facts
def guests_without_disks(cluster: Cluster) -> Mapping[int, WithoutDisks]:
    """Return the cached result of :func:`without_disks` for *cluster*."""
    return without_disks(cluster.replication)


def _remaining_replicas(
    view: ReplicationView, owner: str, disks: frozenset[str], missing: frozenset[str]
) -> list[RemainingReplica]:
    found = []
    for node in view.owners.values():
        # A disk without replication snapshots is not a replica: a migration may just have created it.
        if node.name != owner and node.disks is not None and not missing.isdisjoint(node.replication_snapshots or ()):
            moments = [(node.replication_snapshots or {}).get(name, frozenset()) for name in disks]
            latest = latest_common_snapshot(moments) if disks <= node.disks else None
            found.append(RemainingReplica(node.name, latest[0] if latest else None))
    return sorted(found, key=lambda replica: (-(replica.synced_at or 0), replica.node))


def may_have_lost_disks(view: ReplicationView) -> bool:
    """Return whether a replica has a disk that the owner lacks, for a guest whose configuration was not read.

    Only the configuration shows whether that disk is still in use.
    """
    jobs = {job.guest for job in view.jobs} - view.configs.keys()
    for node in view.owners.values():
        for name in node.replication_snapshots or () if jobs else ():
            match = _GUEST_DATASET.search(name)
            if match is not None and (vmid := int(match[1])) in jobs:
                owner = view.owners.get(view.node_of(vmid))
                if owner is not None and owner.disks is not None and name not in owner.disks:
                    return True
    return False


def datasets_of_guest(names: Iterable[str], vmid: int) -> Iterator[str]:
    """Yield the datasets among *names* whose name contains the guest's VMID."""
    for name in names:
        match = _GUEST_DATASET.search(name)
        if match is not None and int(match[1]) == vmid:
            yield name


def lost_disk_findings(
    view: ReplicationView, lost: Iterable[WithoutDisks], failing: Mapping[int, str]
) -> Iterator[Finding]:
    """Yield a finding for each guest in *lost*, with its replicas and the command that starts it from the newest.

    *failing* maps a VMID to the error that its replication jobs report.
    """
    for guest in lost:
        age, best = guest.age(view), guest.replicas[0]
        evidence = [f"{'unavailable' if guest.unavailable else 'missing'} on {guest.node}: {', '.join(guest.missing)}"]
        for copy in guest.replicas:
            old = "incomplete, or its disks have no replication snapshot in common"
            if copy.synced_at is not None:
                old = f"{span(view.owners[copy.node].clock - copy.synced_at)} old"
            evidence.append(f"replica on {copy.node}: {old}")
        if guest.vmid in failing:
            evidence.append(failing[guest.vmid])
        left = f"only an incomplete replica remains on {best.node}"
        if age is not None:
            left = (
                f"the {'newest' if len(guest.replicas) > 1 else 'only'} replica is on {best.node} and "
                f"is {span(age)} old"
            )
        message = f"the disks of guest {guest.vmid} are missing on {guest.node}: {left}"
        fix: Fix = ()
        if guest.unavailable:
            message = f"the disks of guest {guest.vmid} are unavailable, because {guest.unavailable.why}: {left}"
            fix = (
                *ONLY_REPLICAS_REMAIN.fix,
                manual_step("keep the guest on its node", condition="Otherwise"),
                *guest.unavailable.fix,
            )
        yield ONLY_REPLICAS_REMAIN.finding(str(guest.vmid), message, evidence, fix=fix, node=best.node)
