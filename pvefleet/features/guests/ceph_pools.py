"""The guests that a plan cannot change because a Ceph pool under their disks is full.

On a full pool, ``rbd snap create`` and ``rbd snap rollback`` wait for free space. ``rbd snap rm`` still works.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from pvefleet.core.finding import Finding
from pvefleet.core.findings.ceph import WRITES_BLOCKED
from pvefleet.core.formatting import listed
from pvefleet.core.storage.types import Backend, backend_of
from pvefleet.features.guests.sources.full_ceph_pools import FULL_CEPH_POOLS
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster


def full_pool_findings(cluster: Cluster, writes: Iterable[tuple[int, str, Iterable[str]]]) -> Iterator[Finding]:
    """Yield a finding for each full pool that a plan writes to. *writes* has each guest's VMID, node and storages."""
    full = full_pools_by_storage(cluster)
    if not full:
        return
    guests: dict[str, list[int]] = {}
    for vmid, _, storages in writes:
        for pool in sorted({pool for storage in storages for pool in full.get(storage, ())}):
            guests.setdefault(pool, []).append(vmid)
    for pool, vmids in guests.items():
        message = f"Ceph pool {pool} is full and blocks writes"
        evidence = [f"this change needs the pool for these guests: {listed(vmids)}"]
        yield WRITES_BLOCKED.finding(pool, message, evidence, affected=tuple(vmids))


@cached_per_facts
def full_pools_by_storage(cluster: Cluster) -> Mapping[str, frozenset[str]]:
    """Return the full pools of each RBD storage that has any. A storage with ``monhost`` may be in another cluster."""
    answers = (node.get(FULL_CEPH_POOLS) for node in cluster.responding_nodes)
    full = frozenset[str]().union(*(seen.value for seen in answers if seen and seen.or_none))
    found = {
        storage.id: full & {storage.get("pool") or "rbd", storage.get("data-pool")}
        for storage in cluster.storages.or_else({}).values()
        if backend_of(storage) is Backend.RBD and not storage.get("monhost")
    }
    return {storage: pools for storage, pools in found.items() if pools}
