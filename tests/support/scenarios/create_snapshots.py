"""A cluster model with guests that have no snapshots, and a helper that plans their creation."""

from __future__ import annotations

from typing import Any

from pvefleet.engine import planning
from pvefleet.engine.acceptance import Accept
from pvefleet.features.snapshots.create import CreateSnapshots
from tests.support.in_memory.call import Call, Hook, Interrupted, Work
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World, make_storage_world
from tests.support.plans import facts_for

RUN = "20261121-032104-0001"
NAME = "before"


def world_without_snapshots(guests: int = 3) -> World:
    """Return three nodes with *guests* guests, numbered from 100. Every third guest is a container."""
    model = make_storage_world()
    for number in range(guests):
        add = model.ct if number % 3 == 2 else model.vm
        add(100 + number, f"pve{number % 3 + 1:02d}", status="running" if number % 2 else "stopped")
    return model


def kill_snapshot_task(stage: Stage, verb: str, vmid: int) -> Hook:
    """Kill the next task of a guest halfway, after it has written its lock."""

    def die_halfway(call: Call) -> Work:
        work = call.proceed()
        yield next(work)
        work.close()
        raise Interrupted

    return stage.on(f"^(qm|pct) {verb} {vmid} ", die_halfway, times=1)


def plan_snapshot_creation(
    process: Process, guests: str = "@all", name: str = NAME, accepts: tuple[Accept, ...] = (), **options: Any
) -> planning.Planned:
    procedure = CreateSnapshots(guests, name, **options)
    return planning.plan(procedure, facts_for(procedure, process.run_context(), accepts), accepts)
