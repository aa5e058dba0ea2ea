"""The runs of the sweep: those of the gate tests, and variants in which a manual change has more to spoil."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from tests.gates import scenarios
from tests.gates.capture import Scenario
from tests.manual_changes.model import EMERGENCY_JOB
from tests.support.in_memory.call import Call
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.pools import DATA
from tests.support.scenarios.snapshots_rollback_guest import make_rollback, world_with_three_snapshots
from tests.support.site_stage import make_site_stage


def _with_stale_lock(stage: Any) -> None:
    stage.world.shared.confs["pve02", "qemu", 100] += "lock: backup\n"


def _with_two_replicas_and_no_disk(stage: Any) -> None:
    """pve03 owns VM 105, whose disk exists only on the other nodes. The replica on pve02 is the newer one."""
    world = stage.world
    world.guest(105, {"pve02": 60, "pve01": 400}, node="pve03")
    del world.pools.volumes["pve03"][f"{DATA}/vm-105-disk-0"]
    world["pve03"].vms[105] = "stopped"


def _site_with_emergency_job(directory: Path) -> Stage:
    """Return a site whose nodes force their guests off and power off when they receive the job."""
    stage = make_site_stage(directory)
    stage.on(f"^{' '.join(EMERGENCY_JOB)}$", _run_emergency_job)
    return stage


def _run_emergency_job(call: Call) -> str:
    for guests in (call.node.vms, call.node.containers):
        guests.update(dict.fromkeys(guests, "stopped"))
    call.stage.call_later(30.0, partial(call.stage.power_off, call.name))
    return ""


_EMERGENCY = "cluster.shutdown --emergency"
SCENARIOS = {name: scenario for name, scenario in scenarios.SCENARIOS.items() if not scenario.from_journal}
SCENARIOS |= {
    _EMERGENCY: replace(SCENARIOS[_EMERGENCY], make_stage=_site_with_emergency_job),
    "guest.failover, stale lock": scenarios.variant("guest.failover", _with_stale_lock),
    "guest.switchover, disk missing, two replicas": scenarios.variant(
        "guest.switchover", _with_two_replicas_and_no_disk, guests="105"
    ),
    "snapshot.rollback --start, no HA": Scenario(
        make_rollback(start=True), lambda directory: Stage(directory, world_with_three_snapshots())
    ),
}
