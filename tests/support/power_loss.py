"""Simulate a recent boot of an in-memory node, with the task history of its previous boot."""

from __future__ import annotations

from collections.abc import Sequence

from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World


def boot(world: World, name: str, earlier_tasks: Sequence[str], uptime: int = 600) -> None:
    """Give a node a task history with tasks of the types *earlier_tasks*, followed by the new boot's ``startall``."""
    starts = [(kind, int(NOW) - uptime - 1000 + index) for index, kind in enumerate(earlier_tasks)]
    lines = (
        f"UPID:{name}:00001000:00002000:{start:08X}:{kind}::root@pam: {start:08X} OK\n"
        for kind, start in (*starts, ("startall", int(NOW) - uptime + 20))
    )
    world[name].uptime = uptime
    world[name].overrides["recent-boot-tasks"] = (0, "complete\n" + "".join(lines), "")


def lose_power(world: World) -> None:
    for name in world.nodes:
        boot(world, name, ("stopall", "startall", "vzdump"))
