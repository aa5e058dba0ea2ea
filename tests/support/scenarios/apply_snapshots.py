"""A snapshot policy that creates and prunes daily snapshots, a cluster to apply it to, and the expected result."""

from __future__ import annotations

from pvefleet.snapshots.apply import ApplySnapshots
from pvefleet.snapshots.create import CreateSnapshots
from pvefleet.snapshots.delete_and_prune import PruneSnapshots
from pvefleet.snapshots.delete_checks import Series
from pvefleet.snapshots.retention import Keep
from tests.support.snapshot_stage import SnapshotStage, SnapshotWorld
from tests.support.world import NOW

NEXT = "auto-daily-20261121-032104"
OLD = [f"auto-daily-202611{day}-030000" for day in (17, 18, 19)]
APPLY = ApplySnapshots(
    CreateSnapshots("@all", NEXT),
    PruneSnapshots(guests="@all", series=Series("daily"), keep=Keep(last=3), now=int(NOW), coming=NEXT),
)


def world() -> SnapshotWorld:
    """Return a cluster in which VMs 100 and 101 have three daily snapshots each, and VM 102 has none."""
    model = SnapshotWorld()
    for vmid in (100, 101, 102):
        model.vm(vmid, f"pve{vmid - 99:02d}")
        conf = model.conf(vmid)
        if vmid != 102:
            conf.snapshots |= {
                name: {"snaptime": str(int(NOW) - 86400 * (4 - index))} for index, name in enumerate(OLD)
            }
        model.write(vmid, conf)
    return model


def left(stage: SnapshotStage) -> dict[int, list[str]]:
    return {vmid: sorted(stage.guests.snapshots(vmid)) for vmid in (100, 101, 102)}


DONE = {100: [*OLD[1:], NEXT], 101: [*OLD[1:], NEXT], 102: [NEXT]}
