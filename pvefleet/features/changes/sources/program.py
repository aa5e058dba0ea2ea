"""The two entry points on a node: print its items and their changes, or add its items to the agent's record."""

from __future__ import annotations

import os
import statistics
import time
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from pvefleet.facts.changes.document import NodeChanges, encode, with_values
from pvefleet.facts.changes.file_content import is_volatile
from pvefleet.facts.changes.items import ItemKind, Key, Observation, Transition, Value
from pvefleet.features.changes.sources import journal_on_node
from pvefleet.features.changes.sources.backups_on_node import backed_up_values, recent_backups
from pvefleet.features.changes.sources.packages_on_node import logged_versions
from pvefleet.features.changes.sources.scan_on_node import part_of, scan
from pvefleet.features.changes.sources.transitions import transitions

_MAX_TRANSITIONS, _MAX_CONTENT_BYTES, _SHORT_BYTES = 2000, 3_000_000, 200
_INSTALLATION_SECONDS = 5.0


def node_report(root: Path, now: float) -> NodeChanges:
    """Return the items of the node below *root*, and their changes."""
    try:
        journal, unread_record = journal_on_node.load(root), {}
    except ValueError as error:
        journal, unread_record = journal_on_node.ChangeJournal(), {"the agent's record": str(error)}
    items, unread = scan(root, journal.settled_files())
    unread |= unread_record
    since = (journal.healthy_at or now) - journal_on_node.KEPT_SECONDS
    installed_at = _installation_time(items)
    logged, logged_since = logged_versions(root, max(since, installed_at), now)
    observations = [*journal.observations(items), *logged]
    if logged_since > since:
        unread["dpkg's log"] = "it is too long, so only its end was read"
    backups = recent_backups(root, since)
    for at, backup in list(backups.items()):
        try:
            observations += list(backed_up_values(backup, at, items))
        except (OSError, ValueError, LookupError, TypeError) as error:
            unread[f"backup {backups.pop(at).name}"] = str(error)
    observations = [seen for seen in observations if part_of(seen.key) not in unread]
    # An older agent may have recorded files that the scan now skips.
    observations = [
        seen for seen in observations if not (seen.key.kind is ItemKind.FILE and is_volatile(seen.key.name))
    ]
    keys = items.keys() | {seen.key for seen in observations}
    # A record from a clock that was ahead must not sort after the present.
    latest = max([now, *(seen.at for seen in observations)])
    observations += [Observation(key, latest, items.get(key), "now") for key in keys]
    found = [change for change in transitions(observations, max(since, installed_at)) if change.latest >= since]
    if len(found) > _MAX_TRANSITIONS:
        found, since = found[:_MAX_TRANSITIONS], found[_MAX_TRANSITIONS].latest
    own = sorted((key for key in items if not key.is_shared), key=lambda key: _size(items[key]))
    state = NodeChanges(
        now=now,
        since=since,
        recorded_since=journal.since,
        healthy_at=journal.healthy_at,
        backups=tuple(backups),
        unread=unread,
        items={key: items[key] for key in own},
        transitions=tuple(map(_without_unused_lines, found)),
    )
    return _within_size_limit(state)


def _size(value: Value) -> int:
    return sum(map(len, value.lines or ()))


def _without_unused_lines(change: Transition) -> Transition:
    """Without a former value, the content of a file is not shown, so it need not leave the node."""
    if change.origin or not change.after or change.key.kind not in (ItemKind.FILE, ItemKind.GUEST):
        return change
    return replace(change, after=replace(change.after, lines=None))


def _within_size_limit(state: NodeChanges) -> NodeChanges:
    """Return *state* with only the checksums of the long files that exceed the limit."""
    remaining = _MAX_CONTENT_BYTES

    def limited(_key: Key, value: Value) -> Value:
        nonlocal remaining
        remaining -= _size(value)
        return value if remaining >= 0 or _size(value) <= _SHORT_BYTES else replace(value, lines=None)

    return with_values(state, limited)


def _installation_time(items: Mapping[Key, Value]) -> float:
    """Return when the node was installed or copied. Most files in /etc have not been touched since."""
    times = [value.changed_at for key, value in items.items() if key.kind is ItemKind.FILE and not key.is_shared]
    known = [at for at in times if at]
    return statistics.median_low(known) + _INSTALLATION_SECONDS if known else 0.0


def print_report() -> None:
    """Print the report about this node."""
    # dpkg logs in the node's time zone.
    os.environ.pop("TZ", None)
    time.tzset()
    with open(1, "w", encoding="ascii", closefd=False) as output:
        output.write(encode(node_report(Path("/"), time.time())))


def record_items(root: Path, now: float, *, is_healthy: bool) -> None:
    """Add the node's present items to the agent's record."""
    journal_on_node.record(root, now, is_healthy=is_healthy)
