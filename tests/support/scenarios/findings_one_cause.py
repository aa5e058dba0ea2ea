"""Setup and helpers that tests/findings/test_one_cause.py shares with other tests."""

from __future__ import annotations

from tests.support.ha_world import HaWorld
from tests.support.replication_world import ReplicationWorld


class Cluster(ReplicationWorld, HaWorld):
    """Guests, jobs and HA in one cluster."""


def cluster(count: int = 3) -> Cluster:
    """A cluster with guests on pve02, one of them under HA, and with copies to it and from it."""
    world = Cluster(count)
    world.vm(300, "pve02", "name: web\nscsi0: local-zfs:vm-300-disk-0\n", status="running")
    world.job("300-0", "pve03", on="pve02", exists=False)
    world.vm(301, "pve02", "name: db\nscsi0: nas:vm-301-disk-0\n", status="running")
    world.add("vm:301", "pve02", exists=False)
    world.job("302-0", "pve02")
    return world
