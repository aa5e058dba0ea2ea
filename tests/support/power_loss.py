"""In-memory nodes that have booted recently, with the tasks that their previous boot has left."""

from __future__ import annotations

from collections.abc import Sequence

from tests.support.world import NOW, World


def boot(world: World, name: str, earlier_tasks: Sequence[str], uptime: int = 600) -> None:
    """Give a node a new boot, which begins with ``startall``, after tasks of these types."""
    starts = [(kind, int(NOW) - uptime - 1000 + at) for at, kind in enumerate(earlier_tasks)]
    lines = (
        f"UPID:{name}:00001000:00002000:{start:08X}:{kind}::root@pam: {start:08X} OK\n"
        for kind, start in (*starts, ("startall", int(NOW) - uptime + 20))
    )
    world[name].uptime = uptime
    world[name].overrides["recent-boot-tasks"] = (0, "complete\n" + "".join(lines), "")


def lose_power(world: World) -> None:
    for name in world.nodes:
        boot(world, name, ("stopall", "startall", "vzdump"))
