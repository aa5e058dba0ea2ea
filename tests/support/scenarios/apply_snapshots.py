"""A snapshot policy that creates and prunes daily snapshots, a cluster to apply it to, and the expected result."""

from __future__ import annotations

from pvefleet.features.snapshots.apply import ApplySnapshots
from pvefleet.features.snapshots.create import CreateSnapshots
from pvefleet.features.snapshots.delete_checks import Series
from pvefleet.features.snapshots.prune import PruneSnapshots
from pvefleet.features.snapshots.retention import Keep
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World, make_storage_world

NEW_SNAPSHOT = "auto-daily-20261121-032104"
OLD_SNAPSHOTS = [f"auto-daily-202611{day}-030000" for day in (17, 18, 19)]
APPLY = ApplySnapshots(
    CreateSnapshots("@all", NEW_SNAPSHOT),
    PruneSnapshots(guests="@all", series=Series("daily"), keep=Keep(last=3), now=int(NOW), coming=NEW_SNAPSHOT),
)


def world_with_daily_snapshots() -> World:
    """Return a cluster in which VMs 100 and 101 have three daily snapshots each, and VM 102 has none."""
    model = make_storage_world()
    for vmid in (100, 101, 102):
        model.vm(vmid, f"pve{vmid - 99:02d}")
        conf = model.config(vmid)
        if vmid != 102:
            conf.snapshots |= {
                name: {"snaptime": str(int(NOW) - 86400 * (4 - index))} for index, name in enumerate(OLD_SNAPSHOTS)
            }
        model.save(vmid, conf)
    return model


def snapshots_by_guest(stage: Stage) -> dict[int, list[str]]:
    return {vmid: sorted(stage.world.snapshots(vmid)) for vmid in (100, 101, 102)}


EXPECTED_SNAPSHOTS = {
    100: [*OLD_SNAPSHOTS[1:], NEW_SNAPSHOT],
    101: [*OLD_SNAPSHOTS[1:], NEW_SNAPSHOT],
    102: [NEW_SNAPSHOT],
}
