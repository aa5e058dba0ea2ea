"""In-memory clusters with backups on the backup server ``pbs`` and on each node's storage ``local``."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import datetime
from typing import Any

from pvefleet.core.finding import Finding
from pvefleet.core.objectives import GuestObjectives
from pvefleet.facts.backup.backups import BACKUP_LIST
from pvefleet.facts.backup.jobs import BACKUP_JOBS, BACKUP_TASKS
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.features.status.check import check_report
from pvefleet.features.status.sources.backup_keys import BACKUP_KEYS
from tests.support.in_memory.state.backups import BackupStorage
from tests.support.in_memory.world import World

POLLED_AT = int(datetime.fromisoformat("2026-11-21T03:21:04Z").timestamp())
"""The time at which the cluster model is polled."""
HOUR, DAY = 3600, 86400


def with_backup_server() -> World:
    """Return three nodes without guests or backups. The ages of their backups are seconds before the poll."""
    world = World()
    world.backup_storages = {"pbs": BackupStorage(), "local": BackupStorage("dir")}
    world.backup_clock = POLLED_AT
    return world


def with_restore_point() -> World:
    """Return three nodes with VM 100, which has a backup on ``pbs``."""
    world = with_backup_server()
    world.vm(100, "pve01", name="web")
    world.backup(100, "name: web\n", age=3 * HOUR)
    return world


def make_backed_up_world(guests: int = 3) -> World:
    """Return three nodes with VMs numbered from 100, which one job backed up to ``pbs`` three hours ago."""
    world = with_backup_server()
    world.backup_jobs["nightly"] = "all 1;storage pbs"
    for number in range(guests):
        world.vm(100 + number, world.listed[number % 3])
        world.backup(100 + number, age=3 * HOUR)
    return world


def take_server_offline(world: World) -> None:
    world.backup_storages["pbs"].offline_on = set(world.nodes)


def encrypt(world: World, storage: str, key: str, exported: str = "") -> None:
    """Give *storage* an encryption key, written as one hex digit. pve03 has a record of the *exported* key."""
    for name, node in world.nodes.items():
        record = f"exported {exported * 64} {storage}\n" if exported and name == "pve03" else ""
        node.overrides["backup-keys"] = (0, f"{record}{key * 64}  {storage}.enc\n", "")


def add_snapshots(world: World, vmid: int, number: int, name: str = "manual{}") -> None:
    """Add a VM with *number* snapshots on pve01."""
    world.vm(vmid, "pve01", "".join(f"\n[{name.format(n)}]\nsnaptime: {n + 1}\n" for n in range(number)))


def backup_facts(world: World) -> ClusterFacts:
    """Collect the facts that the backup checks need."""
    return world.guest_facts(BACKUP_JOBS, BACKUP_TASKS, BACKUP_LIST, BACKUP_KEYS, REPLICATION)


def backup_checker(**objectives: Any) -> Callable[[World], Sequence[Finding]]:
    """Return a function that returns the findings of ``cluster.check`` under these objectives."""
    return lambda world: check_report(backup_facts(world), objectives=GuestObjectives(**objectives)).findings
