"""``ha.migrate`` and ``ha.relocate``: resolve the target node that the operator has named."""

from __future__ import annotations

from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import node_key
from pvefleet.core.node_name import unknown_node_hint
from pvefleet.fleet.fleet import Fleet


def target(fleet: Fleet, name: str) -> str:
    """Return the hosts.toml name of the target node."""
    names, key = [entry.name for entry in fleet.entries], node_key(name, fleet.entries)
    if key not in names:
        raise UsageError(
            f"node {name} is not listed for this cluster in hosts.toml", hint=unknown_node_hint(name, names)
        )
    return key
