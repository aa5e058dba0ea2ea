"""Can an LVM thin pool be written? The status and the plans that write to a pool use the same answer."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from pvefleet.core.finding import Finding
from pvefleet.core.findings.disks import THIN_POOL_FAILED, THIN_POOL_FULL, THIN_POOL_NEARLY_FULL
from pvefleet.core.findings.kind import Kind
from pvefleet.core.storage.types import thin_pool_of
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.storage.device_mapper import MAPPED_DEVICES, ThinPool
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.replicas.jobs import defined_storages

_DATA_LIMIT = 0.95
_METADATA_LIMIT = 0.90


@dataclass(frozen=True, slots=True)
class PoolFault:
    """The most serious fault of a thin pool on *node*. *description* completes the clause "the pool ..."."""

    node: str
    pool: ThinPool
    kind: Kind
    description: str

    @property
    def name(self) -> str:
        """The pool's name in LVM, such as ``pve/data``."""
        return f"{self.pool.volume_group}/{self.pool.name}"

    @property
    def message(self) -> str:
        """The fault as a clause that names the pool and its node."""
        return f"thin pool {self.name} on {self.node} {self.description}"

    @property
    def stops_writes(self) -> bool:
        """Whether the pool can no longer be relied on to allocate a block."""
        return self.kind != THIN_POOL_NEARLY_FULL

    @property
    def allows_deletion(self) -> bool:
        """Whether a volume can still be removed, which changes only the pool's metadata."""
        return self.pool.mode in ("rw", "out_of_data_space")

    def finding(self, evidence: Iterable[str] = (), affected: Iterable[int] = ()) -> Finding:
        """Return the finding, with the pool's usage in front of *evidence*."""
        pool = self.pool
        usage = f"data {pool.data_used:.1%}, metadata {pool.metadata_used:.1%}, mode {pool.mode}"
        lines = [*evidence] if pool.mode == "failed" else [usage, *evidence]
        return self.kind.finding(self.node, self.message, lines, affected=tuple(affected), pool=self.name)


def pool_faults(node: NodeFacts) -> Iterator[PoolFault]:
    """Yield the fault of each thin pool of *node* that has one; none if MAPPED_DEVICES was not read."""
    devices = node[MAPPED_DEVICES].or_none
    for pool in devices.thin_pools if devices else ():
        if fault := _fault(pool):
            yield PoolFault(node.name, pool, *fault)


def stopped_pools(node: NodeFacts) -> list[PoolFault]:
    """Return the faults that stop writes to a thin pool of *node*."""
    return [fault for fault in pool_faults(node) if fault.stops_writes]


@cached_per_facts
def stopped_storages(facts: ClusterFacts, node: str) -> Mapping[str, PoolFault]:
    """Return the storages whose thin pool on *node* stops writes. *facts* need storage.cfg and MAPPED_DEVICES."""
    owner = facts.responding_node(node)
    faults = {fault.name: fault for fault in stopped_pools(owner)} if owner else {}
    defined = defined_storages(facts).value if faults else {}
    pools = {name: thin_pool_of(storage) for name, storage in defined.items()}
    return {name: faults[pool] for name, pool in pools.items() if pool in faults}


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
