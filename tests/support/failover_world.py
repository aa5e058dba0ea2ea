"""A cluster in memory whose guests replicate: what is left of them when their node is gone."""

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
from tests.support.ha_world import HaWorld
from tests.support.replication_world import ReplicationWorld
from tests.support.world import NOW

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
"""What a failover looks at."""
DEAD_FOR = 600
"""Seconds since pve02 was a member."""


class FailoverWorld(ReplicationWorld, HaWorld):
    """pve02 has died ten minutes ago, with the guests that :meth:`guest` gives it."""

    def __init__(self, count: int = 3, **options: object) -> None:
        super().__init__(count, **options)
        self.changed_at = int(NOW) - DEAD_FOR
        self.kill("pve02")
        self.ha.agent_ages["pve02"] = DEAD_FOR

    @property
    def fingerprint(self) -> str:
        """With the time when members last came or went."""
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
        """Add a machine whose disks are on ZFS, and a job to each node that has a copy.

        Args:
            vmid: its number.
            copies: node to seconds that its copy is older than the node's death; where disks differ, disk to seconds.
            text: further lines of its configuration; ``onboot: 1`` where there are none.
            disks: how many.
            node: where it is.
        """
        lines = "".join(f"scsi{disk}: local-zfs:vm-{vmid}-disk-{disk},size=4G\n" for disk in range(disks))
        self.vm(vmid, node, lines + (text or "onboot: 1\n"), status="running")
        for number, target in enumerate(copies):
            self.job(f"{vmid}-{number}", target, on=node, exists=False)
        for disk in range(disks):
            runs = [(ages if isinstance(ages, int) else ages[disk], target) for target, ages in copies.items()]
            # A run takes along what other jobs have left on the source before.
            for age, target in sorted(runs, reverse=True):
                later = [other for seconds, other in runs if seconds < age]
                self.replicated(vmid, disk, age, node, target, *later, job=list(copies).index(target))

    def replicated(self, vmid: int, disk: int, age: int, *nodes: str, job: int = 0) -> None:
        """Let a run that began *age* seconds before the node died have reached these nodes with that disk."""
        began = int(NOW) - DEAD_FOR - age
        name = f"__replicate_{vmid}-{job}_{began}__"
        self.pools.snapshot(f"vm-{vmid}-disk-{disk}", name, DEAD_FOR + age, *nodes)

    def failover(self) -> ClusterFacts:
        """Read the cluster as a failover does."""
        return self.facts(*SECTIONS)
