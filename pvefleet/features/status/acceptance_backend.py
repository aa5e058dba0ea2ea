"""A pytest-testinfra backend that uses pvefleet's connections: ``pytest SUITE --hosts=fabric://@lab``.

``fabric://`` is followed by what ``-H`` accepts: a node name from hosts.toml, or ``@group``. After a conftest.py calls
:func:`register`, any testinfra suite can run against any inventory, with its host keys, gateways and identities.
"""

from __future__ import annotations

import atexit
from functools import cache, partial
from typing import Any

from testinfra.backend import BACKENDS
from testinfra.backend.base import BaseBackend, CommandResult

from pvefleet.core.errors import Unreachable, UnreachableReason
from pvefleet.core.inventory import Inventory
from pvefleet.core.node import Node
from pvefleet.transport.environment import current_environment
from pvefleet.transport.inventory import load_inventory
from pvefleet.transport.node_selection import select_nodes
from pvefleet.transport.paths import require_hosts_toml

_SECONDS = 60.0
"""The timeout of one command of a suite."""


def register() -> None:
    """Register the ``fabric://`` scheme with testinfra."""
    BACKENDS[FabricBackend.NAME] = f"{FabricBackend.__module__}.{FabricBackend.__name__}"


class FabricBackend(BaseBackend):  # type: ignore[misc]
    """The backend for one node of hosts.toml."""

    NAME = "fabric"

    @classmethod
    def get_hosts(cls, host: str, **_more: Any) -> list[str]:
        """Return the names of the nodes that *host*, a node name or ``@group``, selects."""
        return [entry.name for entry in select_nodes(_inventory(), [host])]

    def run(self, command: str, *args: str, **_more: Any) -> CommandResult:
        """Run *command* with the node's /bin/sh, after substituting the quoted *args* into it."""
        text = self.get_command(command, *args)
        run = partial(_node(self.hostname).run, ("/bin/sh", "-c", text), timeout=_SECONDS)
        try:
            result = run()
        except Unreachable as error:
            if error.reason is not UnreachableReason.CLOSED:
                raise
            # The connection has ended since the previous command. Nothing has run, and the next attempt reconnects.
            result = run()
        return self.result(result.exit, self.encode(text), result.stdout, result.stderr)


@cache
def _node(name: str) -> Node:
    """Return the connection to node *name*, which all tests of a suite share."""
    from pvefleet.transport.ssh.connect import ssh_nodes

    inventory = _inventory()
    entry = next(candidate for candidate in inventory.nodes if candidate.name == name)
    peers = next(cluster.nodes for cluster in inventory.clusters if cluster.name == entry.cluster)
    (node,) = ssh_nodes((entry,), inventory, passphrase=lambda _: None, peers=peers)
    atexit.register(node.close)
    return node


def _inventory() -> Inventory:
    return load_inventory(require_hosts_toml(current_environment()))
