"""A cluster model with backup jobs, backup tasks and the shared Proxmox Backup Server storage ``pbs``."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from typing import Any

from pvefleet.core.finding import Finding
from pvefleet.core.objectives import GuestObjectives
from pvefleet.facts.backup_jobs import BACKUP_JOBS, BACKUP_TASKS
from pvefleet.facts.backup_keys import BACKUP_KEYS
from pvefleet.facts.backups import BACKUP_LIST
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.status.check import check_report
from tests.support.in_memory.node import WorldNode
from tests.support.in_memory.world import World

POLLED_AT = int(datetime.fromisoformat("2026-11-21T03:21:04Z").timestamp())
"""The time at which the cluster model is polled."""
HOUR, DAY = 3600, 86400


class BackupWorld(World):
    """A cluster model with backups. All ages are seconds before the poll."""

    def __init__(self, count: int = 3) -> None:
        super().__init__(count)
        self.jobs: dict[str, str] = {}
        """The options of each job, separated by semicolons."""
        self.backups: dict[tuple[str, int], int] = {}
        """The age of the newest backup by place and VMID. A place is ``pbs``, or a node for its storage ``local``."""
        self.attempts: dict[str, list[str]] = {}
        self.hung: set[str] = set()
        self.listing_age = 0

    def encrypt(self, storage: str, key: str, exported: str = "") -> None:
        """Give *storage* an encryption key, written as one hex digit. pve03 has a record of the *exported* key."""
        for name in ("pve01", "pve02", "pve03"):
            record = f"exported {exported * 64} {storage}\n" if exported and name == "pve03" else ""
            self[name].overrides["backup-keys"] = (0, f"{record}{key * 64}  {storage}.enc\n", "")

    def attempt(self, node: str, vmid: int | str, status: str, *, age: int = 60, storage: str = "pbs") -> None:
        """Add the result of a finished task; *vmid* is ``-`` if the task reached no guest."""
        upid = f"UPID:{node}:00000BAD:00001234:{POLLED_AT - age - 5:08X}:vzdump::root@pam:"
        self.attempts.setdefault(node, []).append(f"{upid} {POLLED_AT - age:08X} {storage} {vmid} {status}\n")

    def snapshots(self, vmid: int, number: int, name: str = "manual{}") -> None:
        """Add a VM with *number* snapshots on pve01."""
        self.vm(vmid, "pve01", "".join(f"\n[{name.format(n)}]\nsnaptime: {n + 1}\n" for n in range(number)))

    def backup_facts(self) -> ClusterFacts:
        """Collect the facts that the backup checks need."""
        return self.guest_facts(BACKUP_JOBS, BACKUP_TASKS, BACKUP_LIST, BACKUP_KEYS)

    def _backup_jobs(self, _node: WorldNode) -> tuple[int, str, str]:
        return 0, "".join(f"job {name};{options};" for name, options in self.jobs.items()).replace(";", "\n"), ""

    def _backup_tasks(self, node: WorldNode) -> tuple[int, str, str]:
        return 0, "".join(self.attempts.get(node.name, ())), ""

    def _backup_list(self, node: WorldNode) -> tuple[int, str, str]:
        lists_pbs = node is (self.members(node.name) or [node])[0]
        shared = self._backup_listing("pbs", "pbs") if lists_pbs else "delegated pbs\n"
        return 0, f"zone +0000\n{shared}{self._backup_listing('local', node.name)}", ""

    def _backup_listing(self, storage: str, place: str) -> str:
        if place in self.hung:
            return f"unread {storage}\nerror {storage} pvesm list timed out\n"
        row = (
            "pbs:backup/vm/{0}/{1:%Y-%m-%dT%H:%M:%SZ} pbs-vm  backup    4294967296 {0}\n"
            if storage == "pbs"
            else "local:backup/vzdump-qemu-{0}-{1:%Y_%m_%d-%H_%M_%S}.vma.zst vma.zst backup    1048576 {0}\n"
        )
        backups = ((vmid, age) for (location, vmid), age in self.backups.items() if location == place)
        rows = (row.format(vmid, datetime.fromtimestamp(POLLED_AT - age, UTC)) for vmid, age in backups)
        return f"{''.join(rows)}listed {storage} {POLLED_AT - self.listing_age}\n"


def make_backed_up_world(guests: int = 3) -> BackupWorld:
    """Return three nodes with VMs numbered from 100, which one job backed up to ``pbs`` three hours ago."""
    world = BackupWorld()
    world.jobs["nightly"] = "all 1;storage pbs"
    for number in range(guests):
        world.vm(100 + number, world.node_name(number % 3 + 1))
        world.backups["pbs", 100 + number] = 3 * HOUR
    return world


def backup_checker(**objectives: Any) -> Callable[[BackupWorld], Sequence[Finding]]:
    """Return a function that returns the findings of ``cluster.check`` under these objectives."""
    return lambda world: check_report(world.backup_facts(), objectives=GuestObjectives(**objectives)).findings
