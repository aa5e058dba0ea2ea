"""A cluster model whose VMs have a history of snapshots, and a helper that builds the prune procedure."""

from __future__ import annotations

from pvefleet.features.snapshots.delete_checks import Series
from pvefleet.features.snapshots.prune import PruneSnapshots
from pvefleet.features.snapshots.retention import Keep
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World, make_storage_world

DAY = 86400


def world_with_snapshot_history(guests: int = 3, days: int = 4) -> World:
    """Return a cluster whose VMs have a manual snapshot, and then an automatic one per day for the last *days* days."""
    model = make_storage_world()
    for number in range(guests):
        vmid = 100 + number
        model.vm(vmid, f"pve{number % 3 + 1:02d}")
        conf = model.config(vmid)
        names = ["by-hand", *(f"auto-202611{21 - days_ago:02d}-030000" for days_ago in range(days - 1, -1, -1))]
        for index, name in enumerate(names):
            parent = {"parent": names[index - 1]} if index else {}
            conf.snapshots[name] = parent | {"snaptime": str(int(NOW) - (len(names) - 1 - index) * DAY)}
        conf.options["parent"] = names[-1]
        model.save(vmid, conf)
    return model


def prune(keep: Keep, series: Series | None = None, guests: str = "@all") -> PruneSnapshots:
    return PruneSnapshots(guests=guests, series=series or Series(), keep=keep, now=int(NOW))
