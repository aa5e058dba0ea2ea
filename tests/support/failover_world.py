"""A cluster model with replicated guests whose node has failed."""

from __future__ import annotations

from collections.abc import Mapping

from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guest_configs import GUEST_CONFIGS
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.ha import HA
from pvefleet.facts.memberships import EVIDENCE
from pvefleet.facts.mentions import MENTIONS
from pvefleet.facts.replica_files import REPLICA_FILES
from pvefleet.facts.replication import REPLICATION
from pvefleet.facts.room import ROOM
from pvefleet.facts.zfs import ZFS
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.storages import ALL_STORAGES
from tests.support.in_memory.world import World

SECTIONS = frozenset(
    {
        GUESTS,
        GUEST_CONFIGS,
        REPLICATION,
        HA,
        ZFS,
        REPLICA_FILES,
        ROOM,
        MENTIONS,
        EVIDENCE,
    }
)
"""The fact sections that a failover reads."""
SECONDS_SINCE_FAILURE = 600
"""The time since pve02 was last a member."""


class FailoverWorld(World):
    """A cluster model in which pve02 failed ten minutes ago. :meth:`guest` adds guests to that node."""

    def __init__(self, count: int = 3, **options: object) -> None:
        super().__init__(count, storages=ALL_STORAGES, **options)
        self.changed_at = int(NOW) - SECONDS_SINCE_FAILURE
        self.kill("pve02")
        self.ha.lrm_ages["pve02"] = SECONDS_SINCE_FAILURE

    @property
    def fingerprint(self) -> str:
        """The fingerprint of the base classes, and the time of the last membership change."""
        return f"{super().fingerprint} {self.changed_at}"

    def guest(
        self,
        vmid: int,
        copies: Mapping[str, int | Mapping[int, int]],
        text: str = "",
        *,
        disks: int = 1,
        node: str = "pve02",
    ) -> None:
        """Add a VM with disks on ZFS, and a replication job to each node that has a replica.

        Args:
            vmid: the VMID.
            copies: the age of each node's replica in seconds at the time of the failure. If the disks differ, the value
                maps each disk number to its age.
            text: additional configuration lines; by default ``onboot: 1``.
            disks: the number of disks.
            node: the node that owns the VM.
        """
        lines = "".join(f"scsi{disk}: local-zfs:vm-{vmid}-disk-{disk},size=4G\n" for disk in range(disks))
        self.vm(vmid, node, lines + (text or "onboot: 1\n"), status="running")
        for number, target in enumerate(copies):
            self.job(f"{vmid}-{number}", target, on=node, exists=False)
        for disk in range(disks):
            runs = [(ages if isinstance(ages, int) else ages[disk], target) for target, ages in copies.items()]
            # A replication run also transfers the snapshots that other jobs have left on the source.
            for age, target in sorted(runs, reverse=True):
                later = [other for seconds, other in runs if seconds < age]
                self.replicated(vmid, disk, age, node, target, *later, job=list(copies).index(target))

    def replicated(self, vmid: int, disk: int, age: int, *nodes: str, job: int = 0) -> None:
        """Add the snapshot of a replication run, started *age* seconds before the failure, to a disk on *nodes*."""
        started_at = int(NOW) - SECONDS_SINCE_FAILURE - age
        name = f"__replicate_{vmid}-{job}_{started_at}__"
        self.pools.snapshot(f"vm-{vmid}-disk-{disk}", name, SECONDS_SINCE_FAILURE + age, *nodes)

    def failover_facts(self) -> ClusterFacts:
        """Collect the facts that a failover reads."""
        return self.facts(*SECTIONS)
