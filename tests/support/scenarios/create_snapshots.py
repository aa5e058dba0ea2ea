"""Setup and helpers that tests/snapshots/test_create_snapshots.py shares with other tests."""

from __future__ import annotations

from typing import Any

from pvefleet.engine import planning
from pvefleet.engine.acceptance import Accept
from pvefleet.snapshots.create import CreateSnapshots
from tests.support.snapshot_stage import SnapshotWorld
from tests.support.stage import Process

RUN = "20261121-032104-0001"
NAME = "before"


def world(guests: int = 3) -> SnapshotWorld:
    """Guests 100, 101, …, every third one a container, spread over three nodes."""
    made = SnapshotWorld()
    for number in range(guests):
        add = made.ct if number % 3 == 2 else made.vm
        add(100 + number, f"pve{number % 3 + 1:02d}", status="running" if number % 2 else "stopped")
    return made


def planned(
    process: Process, guests: str = "@all", name: str = NAME, accepts: tuple[Accept, ...] = (), **options: Any
) -> planning.Planned:
    procedure = CreateSnapshots(guests, name, **options)
    return planning.plan(procedure, process.site().observe(procedure.reads), accepts)
