"""The rows of ``cluster.changes``: each change with its author, and each difference from the healthy nodes."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from pvefleet.core.formatting import utc_time
from pvefleet.core.grouping import grouped
from pvefleet.facts.changes.document import NodeChanges
from pvefleet.facts.changes.items import ItemKind, Key, Transition, is_same
from pvefleet.features.changes.describe import describe
from pvefleet.features.changes.differences import Change, cluster_changes, differences, without_expected_differences
from pvefleet.features.diagnosis.sources.actions import GuestAction

_CLOCK_TOLERANCE = 3.0
_UPGRADE_SECONDS = 30.0
_REWRITTEN = re.compile(
    r"/etc/pve/(?:replication\.cfg|priv/(?:authorized_keys|known_hosts)|nodes/[^/]+/ssh_known_hosts)"
    r"|/etc/ssh/ssh_known_hosts|/root/\.ssh/authorized_keys|/tmp|/var/(?:tmp|log|lib)(?:/.*)?"
    r"|/etc/ssh/(?:pvefleet(?:/.*)?|sshd_config\.d/00-pvefleet\.conf)"
    r"|/etc/pve/sdn/(?:pve-ipam-state|mac-cache)\.json|/etc/dnsmasq\.d/[^/]+/ethers"
    r"|/etc/subscription|/etc/apt/(?:apt\.conf\.d/76pveproxy|auth\.conf\.d/(?:pve|ceph)\.conf)"
)
"""A migration, a boot, pveupdate or the agent's installation writes these files, or sets their permissions."""


@dataclass(frozen=True, slots=True)
class ChangeRow:
    """One change of a file, guest, package, unit, mount, interface or the kernel.

    Attributes:
        node: empty for a change in /etc/pve.
        name: the path, VMID or name of the item.
        item, summary: what has changed and how, for people.
        lines: the former lines with ``-``, the new ones with ``+``, and the headings of their sections with a space.
        earliest, latest: the change happened between these times, in UTC. They are equal if the time is known.
        former_from: where the former value comes from: ``agent``, ``backup`` or ``dpkg``; empty if it is unknown.
        user, action: the user who changed a guest, and the type of the task or ``update``; empty if unknown.
        is_routine: only the modification time is known, and a backup, migration, snapshot, boot or package explains it.
        is_after_healthy: the change came after the last healthy state; false if that state is unknown.
        command: inspects the file on its node, if its content or a part of it is withheld; otherwise empty.
    """

    node: str
    item_kind: ItemKind
    name: str
    item: str
    summary: str
    lines: tuple[str, ...]
    earliest: str
    latest: str
    former_from: str
    user: str = ""
    action: str = ""
    is_routine: bool = False
    is_after_healthy: bool = False
    command: str = ""


@dataclass(frozen=True, slots=True)
class DifferenceRow:
    """An item in which *node* differs from its *siblings*. Their *lines* start with ``-``, and its own with ``+``.

    Attributes:
        command: inspects the file on *node*, if its content or a part of it is withheld; otherwise empty.
    """

    node: str
    item_kind: ItemKind
    name: str
    item: str
    summary: str
    lines: tuple[str, ...]
    siblings: tuple[str, ...]
    command: str = ""


def last_healthy_time(states: Mapping[str, NodeChanges]) -> float:
    """Return when any agent last saw a healthy cluster, or 0."""
    return max((state.healthy_at for state in states.values()), default=0.0)


def change_rows(states: Mapping[str, NodeChanges], actions: Collection[GuestAction], since: float) -> list[ChangeRow]:
    """Return the changes after *since*, by the earliest time at which each can have happened, newest first."""
    changes = [change for change in cluster_changes(states) if change.transition.latest >= since]
    by_guest = grouped((action.vmid, action) for action in sorted(actions, key=lambda action: -action.ended_at))
    upgrades = {(change.node, change.transition.latest) for change in changes if change.transition.origin == "dpkg"}
    healthy_at, rows = last_healthy_time(states), []
    for change in changes:
        key = change.transition.key
        if key.kind is ItemKind.GUEST:
            row = _guest_row(change, [*by_guest.get(key.name, ()), *by_guest.get("", ())])
        else:
            row = replace(_row(change), is_routine=_is_rewritten(change, upgrades))
        # pmxcfs and dpkg round times down to whole seconds.
        is_after_healthy = 0 < healthy_at < change.transition.latest + _CLOCK_TOLERANCE
        rows.append(replace(row, is_after_healthy=is_after_healthy))
    recorded_since = min((state.recorded_since for state in states.values() if state.recorded_since), default=None)
    explained = {row.name for row in rows if row.user}
    for vmid in by_guest.keys() - explained - {""}:
        # A backup may have written the file since, or the guest may have been destroyed.
        logged = next((action for action in by_guest[vmid] if not action.is_routine), None)
        if logged and logged.ended_at >= since and (recorded_since is None or logged.ended_at < recorded_since):
            rows.append(_logged_row(logged))
    return sorted(rows, key=lambda row: (row.earliest, row.latest, row.name), reverse=True)


def _row(change: Change) -> ChangeRow:
    transition, text = change.transition, describe(change, with_headings=True)
    if not transition.origin and transition.key.kind in (ItemKind.FILE, ItemKind.GUEST):
        text = replace(text, summary="modified")  # The report says once that former values are unknown.
    times = utc_time(transition.earliest), utc_time(transition.latest)
    what = *transition.key, text.item, text.summary, text.lines
    return ChangeRow(change.node, *what, *times, transition.origin, command=text.command)


def _guest_row(change: Change, actions: Sequence[GuestAction]) -> ChangeRow:
    transition = change.transition
    earliest, latest = transition.earliest - _CLOCK_TOLERANCE, transition.latest + _CLOCK_TOLERANCE
    concurrent = [action for action in actions if action.started_at <= latest and earliest <= action.ended_at]
    if author := next((action for action in concurrent if not action.is_routine), None):
        return replace(_row(change), user=author.user, action=author.type)
    return replace(_row(change), is_routine=bool(concurrent) and not transition.origin)


def _logged_row(action: GuestAction) -> ChangeRow:
    key = Key(ItemKind.GUEST, action.vmid)
    row = _row(Change("", Transition(key, None, None, action.ended_at, action.ended_at, origin="")))
    return replace(row, user=action.user, action=action.type)


def _is_rewritten(change: Change, upgrades: Collection[tuple[str, float]]) -> bool:
    transition = change.transition
    if transition.origin or transition.key.kind is not ItemKind.FILE:
        return False
    if _REWRITTEN.fullmatch(transition.key.name):
        return True
    return any(node == change.node and -1 <= transition.latest - at <= _UPGRADE_SECONDS for node, at in upgrades)


def difference_rows(
    states: Mapping[str, NodeChanges], nodes: Sequence[str], unhealthy: Collection[str]
) -> Iterator[DifferenceRow]:
    """Yield where each of *nodes* differs from the healthy nodes, or from all others if none is healthy."""
    states = _without_common_items(without_expected_differences(states))
    healthy = [name for name in states if name not in unhealthy] or list(states)
    reported: set[tuple[Key, str, tuple[str, ...]]] = set()
    for node in sorted(states.keys() & set(nodes), key=lambda name: (name not in unhealthy, name)):
        found = list(differences(states, node, healthy))
        if node in healthy and len(healthy) < len(states):
            # A healthy node that agrees with most nodes is not the odd one out.
            unusual = {difference.key for difference in differences(states, node, states)}
            found = [difference for difference in found if difference.key in unusual]
        for difference in found:
            # Two nodes differ from each other only once.
            if (difference.key, difference.siblings[0], (node,)) not in reported:
                reported.add((difference.key, node, difference.siblings))
                text = describe(difference, with_headings=True)
                what = *difference.key, text.item, text.summary, text.lines
                yield DifferenceRow(node, *what, difference.siblings, text.command)


def _without_common_items(states: Mapping[str, NodeChanges]) -> dict[str, NodeChanges]:
    """Drop the thousands of items that all nodes share, before every node is compared with every other."""
    all_items = [state.items for state in states.values()]
    common = {
        key
        for first in all_items[:1]
        for key, value in first.items()
        if key.kind is not ItemKind.INTERFACE and all(is_same(value, items.get(key)) for items in all_items)
    }
    return {
        name: replace(state, items={key: value for key, value in state.items.items() if key not in common})
        for name, state in states.items()
    }
