"""The storages that a drill cannot count on, because their provider goes down with the lost node."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace

from pvefleet.features.drill.report import DrillMethod, GuestDrill
from pvefleet.features.guests.providers import Outage, outage_of
from pvefleet.features.guests.storages import snippet_storages
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest

_MOVED = (DrillMethod.HA, DrillMethod.FAILOVER)


@dataclass(frozen=True, slots=True)
class StorageLoss:
    """The storages that go down with a node.

    Attributes:
        lost: the storages that do not return.
        doubtful: the storages whose provider is only a guess, or can be recovered only with manual work.
    """

    outage: Outage
    lost: frozenset[str]
    doubtful: frozenset[str]

    def describe(self, storages: Iterable[str]) -> tuple[str, ...]:
        """Return a clause for each of *storages* that goes down."""
        return tuple(self.outage.describe(name) for name in sorted(storages) if name in self.outage.storages)

    def lost_disks(self, guest: Guest) -> tuple[str, ...]:
        """Return a clause for each lost storage that has a disk of *guest*."""
        return self.describe(self.lost.intersection(self.outage.storages_of(guest)))

    def with_disk_obstacles(self, row: GuestDrill, guest: Guest) -> GuestDrill:
        """Return *row* with the storages that must return before the guest can start on another node."""
        reasons = self.describe({*self.outage.storages_of(guest), *snippet_storages(guest.conf)})
        # HA's prediction has its own reason.
        if row.way not in _MOVED or not reasons or (row.way is DrillMethod.HA and row.obstacles):
            return row
        return replace(row, obstacles=(*reasons, *row.obstacles), recovery_seconds=None, start=None)

    def with_backup_obstacle(self, row: GuestDrill, storage: str) -> GuestDrill:
        """Return *row* for a restore from *storage*."""
        if storage not in self.doubtful:
            return row
        return replace(
            row,
            obstacles=(f"backup {self.outage.describe(storage)}", *row.obstacles),
            recovery_seconds=None,
            start=None,
        )


def drill_with_providers(
    cluster: Cluster, node: str, predict: Callable[[StorageLoss], Iterable[GuestDrill]]
) -> list[GuestDrill]:
    """Return the rows that *predict* yields for the loss of *node*.

    A storage returns if the guest that provides it is recovered, so the prediction is repeated with that knowledge.
    """
    outage = outage_of(cluster, nodes=(node,))
    # A provider on another node has only lost its own storage, and has no row that says whether it returns.
    certain = frozenset(
        name for name, provider in outage.storages.items() if provider.is_certain and provider.node == node
    )
    loss = StorageLoss(outage, certain, frozenset(outage.storages) - certain)
    while True:
        rows = {row.vmid: row for row in predict(loss)}
        providers = {name: rows[vmid] for name, provider in outage.storages.items() if (vmid := provider.vmid) in rows}
        moved = {name for name, row in providers.items() if row.way in _MOVED and not row.obstacles}
        recoverable = {name for name, row in providers.items() if row.way is not DrillMethod.NONE}
        revised = StorageLoss(outage, loss.lost - recoverable, (loss.doubtful | (loss.lost & recoverable)) - moved)
        if revised == loss:
            return list(rows.values())
        loss = revised
