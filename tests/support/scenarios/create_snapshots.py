"""A cluster model with guests that have no snapshots, and a helper that plans their creation."""

from __future__ import annotations

from typing import Any

from pvefleet.engine import planning
from pvefleet.engine.acceptance import Accept
from pvefleet.snapshots.create import CreateSnapshots
from tests.support.snapshot_stage import SnapshotWorld
from tests.support.stage import Process

RUN = "20261121-032104-0001"
NAME = "before"


def world_without_snapshots(guests: int = 3) -> SnapshotWorld:
    """Return three nodes with *guests* guests, numbered from 100. Every third guest is a container."""
    model = SnapshotWorld()
    for number in range(guests):
        add = model.ct if number % 3 == 2 else model.vm
        add(100 + number, f"pve{number % 3 + 1:02d}", status="running" if number % 2 else "stopped")
    return model


def plan_snapshot_creation(
    process: Process, guests: str = "@all", name: str = NAME, accepts: tuple[Accept, ...] = (), **options: Any
) -> planning.Planned:
    procedure = CreateSnapshots(guests, name, **options)
    return planning.plan(procedure, process.run_context().observe(procedure.reads), accepts)
