"""The guests that a plan cannot change because a thin pool under their disks stops writes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from pvefleet.core.finding import Finding
from pvefleet.core.formatting import listed
from pvefleet.core.grouping import grouped
from pvefleet.features.guests.storages import storages_of
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.nodes.thin_pools import PoolFault, stopped_storages


def unwritable_pools(cluster: Cluster, node: str, storages: Iterable[str]) -> list[PoolFault]:
    """Return the faults that stop writes to these *storages* on *node*."""
    stopped = stopped_storages(cluster, node)
    used = set(storages) if stopped else set()
    return list(dict.fromkeys(fault for name, fault in stopped.items() if name in used))


def unwritable_pools_of(cluster: Cluster, guest: Guest) -> list[PoolFault]:
    """Return the faults that stop writes to the disks of *guest*."""
    return unwritable_pools(cluster, guest.node, _storage_names(guest))


def unwritable_pool_findings(cluster: Cluster, writes: Iterable[tuple[int, str, Iterable[str]]]) -> Iterator[Finding]:
    """Yield a finding for each pool that a plan cannot write. *writes* has each guest's VMID, node and storages."""
    faults = ((fault, vmid) for vmid, node, storages in writes for fault in unwritable_pools(cluster, node, storages))
    for fault, vmids in grouped(faults).items():
        evidence = [f"this change needs the pool for these guests: {listed(vmids)}"]
        yield fault.finding(evidence, vmids)


def disk_writes(guest: Guest) -> tuple[int, str, Iterable[str]]:
    """Return the entry of *writes* for a change to all disks of *guest*."""
    return guest.vmid, guest.node, _storage_names(guest)


def _storage_names(guest: Guest) -> Iterator[str]:
    """Yield the storages lazily, so that a plan on healthy pools does not search thousands of configurations."""
    yield from storages_of(guest.conf)
