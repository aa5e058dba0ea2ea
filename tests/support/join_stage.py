"""An in-memory cluster with nodes that have not joined yet."""

from __future__ import annotations

from pathlib import Path

from tests.support.conf_stage import AUTHORIZED_KEYS, make_conf_stage
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World


def make_join_stage(directory: Path, members: int, *newcomers: str, device: bool = False, **breaks_off: str) -> Stage:
    """Return a cluster of *members* nodes, optionally with a QDevice, and the standalone nodes *newcomers*.

    *breaks_off* has the value of ``WorldNode.join_break`` for each node whose join fails.
    """
    world = World(members)
    world.device = QDeviceModel() if device else None
    for name in newcomers:
        world.add_standalone_node(name).join_break = breaks_off.get(name, "")
        world.own[name].files[AUTHORIZED_KEYS] = "ssh-ed25519 AAAAours me@here\n"
    stage = make_conf_stage(directory, world)
    world.shared.files[AUTHORIZED_KEYS] = "ssh-rsa AAAAuser1 root@pve01\n"
    stage.logins = tuple((name, "") for name in world.nodes)
    return stage
