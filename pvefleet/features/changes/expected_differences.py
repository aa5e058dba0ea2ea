"""The differences that Proxmox VE itself creates between the nodes of a healthy cluster."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from pvefleet.facts.changes.document import NodeChanges
from pvefleet.facts.changes.items import ItemKind, Key, Value

_AUTHKEY = Key(ItemKind.FILE, "/etc/corosync/authkey")
_AUTHKEY_ACCESS = ("0400 root:root", "0644 root:root")
"""The access on the node that created the cluster, and on a node that joined it."""
_KNOWN_HOSTS = Key(ItemKind.FILE, "/etc/ssh/ssh_known_hosts")
_KNOWN_HOSTS_LINK = ("link to /etc/pve/priv/known_hosts",)
"""Only the node that created the cluster has this link. Older releases created and needed it on every node."""
_BACKUP_LOGS = Key(ItemKind.FILE, "/var/log/vzdump")
"""The first backup on a node creates this directory."""
_DEFAULT_DIRECTORY = (("directory",), "0755 root:root")


def without_expected_differences(states: Mapping[str, NodeChanges]) -> dict[str, NodeChanges]:
    """Return *states* with items that differ only if a node deviates from what Proxmox VE has set up."""
    ignored = set()
    if [value.lines for value in _existing_values(states, _KNOWN_HOSTS)] == [_KNOWN_HOSTS_LINK]:
        ignored.add(_KNOWN_HOSTS)
    if {(value.lines, value.access) for value in _existing_values(states, _BACKUP_LOGS)} == {_DEFAULT_DIRECTORY}:
        ignored.add(_BACKUP_LOGS)
    return {name: replace(state, items=_comparable_items(state.items, ignored)) for name, state in states.items()}


def _existing_values(states: Mapping[str, NodeChanges], key: Key) -> list[Value]:
    return [state.items[key] for state in states.values() if key in state.items]


def _comparable_items(items: Mapping[Key, Value], ignored: set[Key]) -> dict[Key, Value]:
    comparable = {key: value for key, value in items.items() if key not in ignored}
    if (authkey := items.get(_AUTHKEY)) and authkey.access in _AUTHKEY_ACCESS:
        comparable[_AUTHKEY] = replace(authkey, access="0400 or 0644 root:root")
    return comparable
