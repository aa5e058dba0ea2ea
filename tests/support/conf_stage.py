"""An in-memory cluster whose corosync.conf files and SSH keys can be changed."""

from __future__ import annotations

from pathlib import Path

from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World

AUTHORIZED_KEYS = "priv/authorized_keys"
"""The key of /etc/pve/priv/authorized_keys in ``Copy.files``."""


def make_conf_stage(directory: Path, world: World | None = None, *, broken: tuple[str, ...] = ()) -> Stage:
    """Return a cluster that reports its complete cmap. On the *broken* nodes, corosync rejects every configuration."""
    world = world or World(3)
    world.use_conf()
    keys = (f"ssh-rsa AAAA{name} root@{name}\n" for name in (*world.nodes, "office"))
    world.shared.files[AUTHORIZED_KEYS] = "".join(keys)
    stage = Stage(directory, world)
    for name in broken:
        stage.fail("^corosync -t", "parse error", code=8, node=name)
    return stage
