"""In-memory clusters before a failover, and after the failed node has returned."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from pvefleet.core.evidence import Proof
from pvefleet.core.evidence_level import Level
from pvefleet.core.findings.catalogue import kind_by_code
from tests.support.failover_world import make_failover_world
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World


def make_proof(node: str, *, suffices: bool = True) -> Proof:
    """Return the proof that *node* is down, or, unless *suffices*, an assessment that shows signs of life."""
    findings = (
        () if suffices else (kind_by_code("EVD-E-0001").finding(node, f"{node} is not down: it shows signs of life"),)
    )
    return Proof(node, not suffices, Level.E3 if suffices else Level.E0, Level.E3, suffices, (), findings)


def stage_with_dead_node(directory: Path, world: World, **options: Any) -> Stage:
    """Return a running cluster for *world*, with the proof that pve02 is down."""
    return Stage(directory, world, **{"proofs": (make_proof("pve02"),)} | options)


def make_failback_stage(directory: Path) -> Stage:
    """Return a cluster to which pve02 has returned after a failover.

    Its guests run on pve03, and replication to pve02 is disabled. The old disk of VM 100 has unreplicated data.
    """
    world = make_failover_world()
    world["pve02"].unreachable, world["pve02"].corosync = None, "running"
    for vmid in (100, 101):
        world.vm(vmid, "pve03", f"scsi0: local-zfs:vm-{vmid}-disk-0,size=4G\n", status="running")
        world.job(f"{vmid}-0", "pve02", on="pve03", exists=False, disable=True)
        world.add_replicas(vmid, "pve02", "pve03")
    world.pools.volume("pve02", "vm-100-disk-0", written=5 * 2**20)
    return stage_with_dead_node(directory, world)
