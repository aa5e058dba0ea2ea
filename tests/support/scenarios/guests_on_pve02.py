"""A cluster model in which a fault of pve02 affects guests, HA and replication at the same time."""

from __future__ import annotations

from tests.support.in_memory.world import World, make_storage_world


def world_with_guests_on_pve02(count: int = 3) -> World:
    """Return a cluster in which pve02 has an HA guest and a non-HA guest, and replication jobs in both directions."""
    world = make_storage_world(count)
    world.vm(300, "pve02", "name: web\nscsi0: local-zfs:vm-300-disk-0\n", status="running")
    world.job("300-0", "pve03", on="pve02", exists=False)
    world.vm(301, "pve02", "name: db\nscsi0: nas:vm-301-disk-0\n", status="running")
    world.add("vm:301", "pve02", exists=False)
    world.job("302-0", "pve02")
    return world
