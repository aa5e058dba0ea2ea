"""The runs of the sweep: those of the gate tests, and variants in which a manual change has more to spoil."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from tests.gates import scenarios
from tests.gates.capture import Scenario
from tests.manual_changes.model import EMERGENCY_JOB
from tests.support.in_memory.state.pools import DATA
from tests.support.scenarios.snapshots_rollback_guest import make_rollback, world_with_three_snapshots
from tests.support.site_stage import apply_command, make_site_stage
from tests.support.snapshot_stage import make_snapshot_stage
from tests.support.stage import Stage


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
    shim = stage.root / "shims" / "python3"
    shim.write_text(f'#!/bin/sh\ncat >/dev/null; echo {EMERGENCY_JOB} >>"$STAGE_ASKED"\n')
    shim.chmod(0o755)
    stage.effects = _run_emergency_job
    return stage


def _run_emergency_job(stage: Any, name: str, argv: list[str]) -> None:
    if argv == [EMERGENCY_JOB]:
        for guests in (stage.world[name].vms, stage.world[name].containers):
            guests.update(dict.fromkeys(guests, "stopped"))
        stage.call_later(30.0, partial(stage.shut_down_node, name, again=False))
    else:
        apply_command(stage, name, argv)


_EMERGENCY = "cluster.shutdown --emergency"
SCENARIOS = {name: scenario for name, scenario in scenarios.SCENARIOS.items() if not scenario.from_journal}
SCENARIOS |= {
    _EMERGENCY: replace(SCENARIOS[_EMERGENCY], make_stage=_site_with_emergency_job),
    "guest.failover, stale lock": scenarios.variant("guest.failover", _with_stale_lock),
    "guest.switchover, disk missing, two replicas": scenarios.variant(
        "guest.switchover", _with_two_replicas_and_no_disk, guests="105"
    ),
    "snapshot.rollback --start, no HA": Scenario(
        make_rollback(start=True), lambda directory: make_snapshot_stage(directory, world_with_three_snapshots())
    ),
}
