"""The runs of the sweep: those of the gate tests, and variants in which a manual change has more to spoil."""

from __future__ import annotations

from typing import Any

from tests.gates import scenarios
from tests.gates.capture import Scenario
from tests.support.pools import DATA
from tests.support.scenarios.snapshots_rollback_guest import make_rollback, world_with_three_snapshots
from tests.support.snapshot_stage import make_snapshot_stage


def _with_stale_lock(stage: Any) -> None:
    stage.world.shared.confs["pve02", "qemu", 100] += "lock: backup\n"


def _with_two_replicas_and_no_disk(stage: Any) -> None:
    """pve03 owns VM 105, whose disk exists only on the other nodes. The replica on pve02 is the newer one."""
    world = stage.world
    world.guest(105, {"pve02": 60, "pve01": 400}, node="pve03")
    del world.pools.volumes["pve03"][f"{DATA}/vm-105-disk-0"]
    world["pve03"].vms[105] = "stopped"


SCENARIOS = {name: value for name, value in scenarios.SCENARIOS.items() if name not in scenarios.INCOMPLETE_SCENARIOS}
SCENARIOS |= {
    "guest.failover, stale lock": scenarios.variant("guest.failover", _with_stale_lock),
    "guest.switchover, disk missing, two replicas": scenarios.variant(
        "guest.switchover", _with_two_replicas_and_no_disk, guests="105"
    ),
    "snapshot.rollback --start, no HA": Scenario(
        make_rollback(start=True), lambda directory: make_snapshot_stage(directory, world_with_three_snapshots())
    ),
}
