"""``ha.migrate`` and ``ha.relocate``: resolve the target node that the operator has named."""

from __future__ import annotations

from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import key_of
from pvefleet.core.node_name import hint_at
from pvefleet.fleet.fleet import Fleet


def target(fleet: Fleet, name: str) -> str:
    """Return the hosts.toml name of the target node."""
    names, key = [entry.name for entry in fleet.entries], key_of(name, fleet.entries)
    if key not in names:
        raise UsageError(f"node {name} is not listed for this cluster in hosts.toml", hint=hint_at(name, names))
    return key
