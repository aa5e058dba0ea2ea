"""An in-memory cluster in which a QDevice is set up or removed."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

from pvefleet.facts.quorum.qnetd import QnetdServer
from tests.support.conf_stage import make_conf_stage
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World


def make_qdevice_stage(
    directory: Path,
    count: int = 2,
    *,
    device: bool = False,
    server: QnetdServer | None = None,
    lacking: Collection[str] = (),
    port_blocked: Collection[str] = (),
    login_denied: Collection[str] = (),
    fails: str = "",
) -> Stage:
    """Return a cluster of *count* nodes, and an external host. With *device*, the cluster has a working QDevice.

    Args:
        server: the state of the external host; by default, it runs a QNetd server.
        lacking: the nodes without the package corosync-qdevice.
        port_blocked: the nodes that cannot connect to the server's port.
        login_denied: the nodes whose root user cannot log in to the server.
        fails: the value of ``World.qdevice_break``.
    """
    world = World(count)
    world.device, world.qnetd, world.qdevice_break = QDeviceModel() if device else None, server or world.qnetd, fails
    for name, node in world.nodes.items():
        node.has_qdevice_keys, node.has_qdevice_package = device, name not in lacking
        node.reaches_qnetd_port, node.may_log_in_to_qnetd = name not in port_blocked, name not in login_denied
    return make_conf_stage(directory, world)
