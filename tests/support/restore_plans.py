"""Plan ``guest.restore`` in a :class:`World`, and read the plan."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

from pvefleet.engine import planning
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.planning import Planned
from pvefleet.engine.reports.runs import GuestMove
from tests.support.failover_stage import make_proof
from tests.support.in_memory.world import World
from tests.support.plans import facts_for
from tests.support.restore_stage import make_restore

GIB = 2**30


def plan(world: World, guests: str, *accepts: Accept, down: bool = True, **options: Any) -> Planned:
    procedure = make_restore(world, guests, **options)
    proofs = tuple(make_proof(node, suffices=down) for node in procedure.down)
    facts = facts_for(procedure, lambda *sections: replace(world.facts(*sections), proofs=proofs), accepts)
    return planning.plan(procedure, facts, accepts)


def rows(planned: Planned) -> dict[int, GuestMove]:
    return {row.guest: row for row in planned.report.guests}


def commands(planned: Planned) -> str:
    return "\n".join(command for step in planned.report.steps for command in step.commands)


def free_space(world: World, size: int, *nodes: str) -> None:
    rows = "".join(f"{name} dir active {2**32} 1 {size // 1024} 1%\n" for name in ("local-zfs", "local-lvm", "san"))
    for node in nodes or world.nodes:
        world[node].overrides["room-storages"] = (0, f"Name Type Status Total Used Available %\n{rows}", "")


def held_by_node_restore(world: World, vmid: int) -> None:
    guest = {"by": "node.restore", "since": 0, "complete": True, "ha_state": "", "onboot": True}
    record = {"format": 1, "guests": {str(vmid): guest | {"replication_jobs": [], "backup_jobs": {}}}}
    for node in world.nodes.values():
        node.overrides["held-guests"] = (0, json.dumps(record), "")
