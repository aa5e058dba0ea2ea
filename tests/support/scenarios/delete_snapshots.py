"""Setup and helpers that tests/snapshots/test_delete_snapshots.py shares with other tests."""

from __future__ import annotations

from pvefleet.snapshots.delete_and_prune import PruneSnapshots
from pvefleet.snapshots.delete_checks import Series
from pvefleet.snapshots.retention import Keep
from tests.support.snapshot_stage import SnapshotWorld
from tests.support.world import NOW

DAY = 86400


def world(guests: int = 3, days: int = 4) -> SnapshotWorld:
    """Machines with a snapshot of ours for each of so many days, the last one today, and one by hand before them."""
    made = SnapshotWorld()
    for number in range(guests):
        vmid = 100 + number
        made.vm(vmid, f"pve{number % 3 + 1:02d}")
        conf = made.conf(vmid)
        names = ["by-hand", *(f"auto-202611{21 - back:02d}-030000" for back in range(days - 1, -1, -1))]
        for at, name in enumerate(names):
            parent = {"parent": names[at - 1]} if at else {}
            conf.snapshots[name] = parent | {"snaptime": str(int(NOW) - (len(names) - 1 - at) * DAY)}
        conf.options["parent"] = names[-1]
        made.write(vmid, conf)
    return made


def prune(keep: Keep, series: Series | None = None, guests: str = "@all") -> PruneSnapshots:
    return PruneSnapshots(guests=guests, series=series or Series(), keep=keep, now=int(NOW))
