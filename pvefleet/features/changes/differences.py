"""The changes of a cluster, and the differences between its nodes. Reports and the search for suspects share them."""

from __future__ import annotations

import ipaddress
import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from difflib import SequenceMatcher

from pvefleet.core.grouping import grouped
from pvefleet.core.node_runtime.allow_list.lines import without_digits
from pvefleet.facts.changes.document import NodeChanges
from pvefleet.facts.changes.items import ItemKind, Key, Transition, Value, is_same
from pvefleet.features.changes.sources.scan_on_node import part_of
from pvefleet.features.changes.sources.section import CHANGES
from pvefleet.model.cluster import Cluster

_IDENTITY = re.compile(
    r"/etc/(?:hostname|mailname|machine-id|hostid|g?shadow|aliases\.db|ssh/ssh_host_.*|iscsi/initiatorname\.iscsi"
    r"|nvme/host(?:id|nqn)|ssl/.*snakeoil.*|kernel/proxmox-boot-uuids|corosync/qdevice/.*|multipath/(?:wwids|bindings))"
    r"|/etc/(?:subscription|postfix/main\.cf|apt/auth\.conf\.d/(?:pve|ceph)\.conf)"
    r"|/root/\.ssh/(?:id_.*|known_hosts.*)"
)
"""Every node has its own content in these files."""
_OWN_ITEM = re.compile(r"ceph-(?:osd|volume|mon|mgr|mds)@.*|/var/lib/ceph/.*")
"""These units and mounts exist on only one node."""
_HARDWARE_ID = re.compile(
    r"(?:[0-9a-f]{2}:){5}[0-9a-f]{2}|[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|(?<=UUID=)\S+", re.IGNORECASE
)

_AUTHKEY = Key(ItemKind.FILE, "/etc/corosync/authkey")
_AUTHKEY_ACCESS = ("0400 root:root", "0644 root:root")
"""The access on the node that created the cluster, and on a node that joined it."""
_KNOWN_HOSTS = Key(ItemKind.FILE, "/etc/ssh/ssh_known_hosts")
_KNOWN_HOSTS_LINK = ("link to /etc/pve/priv/known_hosts",)
"""Only the node that created the cluster has this link. Older releases created and needed it on every node."""
_BACKUP_LOGS = Key(ItemKind.FILE, "/var/log/vzdump")
"""The first backup on a node creates this directory."""
_DEFAULT_DIRECTORY = (("directory",), "0755 root:root")


@dataclass(frozen=True, slots=True)
class Change:
    """A change on *node*. The node is empty for a change in /etc/pve."""

    node: str
    transition: Transition


@dataclass(frozen=True, slots=True)
class Difference:
    """An item whose *value* on *node* is not the *usual* one, which it has on the *siblings*.

    The lines of *usual* that differ only in the identity of the node are replaced by those of *value*.
    """

    node: str
    key: Key
    value: Value | None
    usual: Value | None
    siblings: tuple[str, ...]


def node_states(cluster: Cluster) -> dict[str, NodeChanges]:
    """Return the section of each node that supplied it."""
    return cluster.answers(lambda node: node[CHANGES])


def cluster_changes(states: Mapping[str, NodeChanges]) -> list[Change]:
    """Return all changes, newest first. For each item of /etc/pve, they come from the node that knows most about it."""
    changes, shared = list[Change](), dict[Key, list[Transition]]()
    for node, state in states.items():
        changes += [Change(node, transition) for transition in state.transitions if not transition.key.is_shared]
        own = grouped((transition.key, transition) for transition in state.transitions if transition.key.is_shared)
        for key, series in own.items():
            if key not in shared or _known_count(series) > _known_count(shared[key]):
                shared[key] = series
    changes += [Change("", transition) for series in shared.values() for transition in series]
    return sorted(changes, key=lambda change: -change.transition.latest)


def _known_count(series: Collection[Transition]) -> int:
    return sum(bool(transition.origin) for transition in series)


def differences(states: Mapping[str, NodeChanges], node: str, siblings: Collection[str]) -> Iterator[Difference]:
    """Yield the items in which *node* differs from most of its *siblings*, apart from its identity."""
    others = [name for name in siblings if name != node and name in states]
    addresses = {name: _own_addresses(states[name]) for name in (node, *others)}
    for key in sorted({key for name in (node, *others) for key in states[name].items}):
        readers = [name for name in others if part_of(key) not in states[name].unread]
        value = states[node].items.get(key)
        if not readers or part_of(key) in states[node].unread or _OWN_ITEM.fullmatch(key.name):
            continue
        if 2 * sum(is_same(value, states[name].items.get(key)) for name in readers) >= len(readers):
            continue
        forms = {name: _common_form(key, states[name].items.get(key), name, addresses[name]) for name in readers}
        usual, count = Counter(forms.values()).most_common(1)[0]
        if 2 * count > len(readers) and usual != _common_form(key, value, node, addresses[node]):
            agreeing = tuple(name for name in readers if forms[name] == usual)
            theirs = states[agreeing[0]].items.get(key)
            if value and value.lines and theirs and theirs.lines:
                own = {_without_identity(line, node, addresses[node]): line for line in value.lines}
                common = (_without_identity(line, agreeing[0], addresses[agreeing[0]]) for line in theirs.lines)
                theirs = replace(theirs, lines=tuple(map(own.get, common, theirs.lines)))
            yield Difference(node, key, value, theirs, agreeing)


def _own_addresses(state: NodeChanges) -> dict[str, str]:
    """Return the network of each address of a node."""
    interfaces = (value for key, value in state.items.items() if key.kind is ItemKind.INTERFACE)
    found = {}
    for line in (line for value in interfaces for line in value.lines or ()):
        try:
            address = ipaddress.ip_interface(line)
        except ValueError:
            continue
        found[str(address.ip)] = str(address.network.network_address)
    return found


def _common_form(key: Key, value: Value | None, node: str, addresses: Mapping[str, str]) -> tuple[str, ...] | None:
    """Return what remains of *value* without the name, the addresses and the hardware of its node."""
    if value is None:
        return None
    if _IDENTITY.fullmatch(key.name):
        return (value.access,)
    if value.lines is None:
        return value.access, value.checksum
    return value.access, *(_without_identity(line, node, addresses) for line in value.lines)


def _without_identity(line: str, node: str, addresses: Mapping[str, str]) -> str:
    line = re.sub(rf"\b{re.escape(node)}\b", "NODE", _HARDWARE_ID.sub("ID", line))
    return " ".join(re.sub(r"[0-9a-f.:]{3,}", lambda match: addresses.get(match[0], match[0]), line).split())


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


def changed_lines(before: Value | None, after: Value | None, *, with_headings: bool = False) -> tuple[str, ...]:
    """Return the removed and the added lines, with ``-`` and ``+``. Nothing is returned if either side is withheld.

    *with_headings* puts the heading of their section before indented lines, with a space as its sign.
    """
    old, new = before.lines if before else (), after.lines if after else ()
    if old is None or new is None:
        return ()
    lines, heading = [], ""
    for tag, old_start, old_end, new_start, new_end in SequenceMatcher(None, old, new, autojunk=False).get_opcodes():
        removed, added = old[old_start:old_end], new[new_start:new_end]
        if tag == "equal":
            heading = next((line for line in reversed(removed) if not line[:1].isspace()), heading)
            continue
        if with_headings and heading and (*removed, *added)[0][:1].isspace():
            lines.append(f" {heading}")
        heading = ""
        lines += [f"-{line}" for line in removed] + [f"+{line}" for line in added]
    return tuple(map(without_digits, lines))
