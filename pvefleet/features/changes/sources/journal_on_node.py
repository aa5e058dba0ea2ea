"""The agent's record of a node's items: their latest values, their former values, and the last healthy time.

A change often has no effect until the next restart. The record therefore keeps the former values too, instead of only
the last healthy state.
"""

from __future__ import annotations

import fcntl
import gzip
import json
import re
import zlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from pvefleet.core.node_runtime.durable_files import replace_file
from pvefleet.facts.changes.file_content import allowed_value
from pvefleet.facts.changes.items import (
    ItemKind,
    Key,
    Observation,
    Value,
    decode_items,
    decode_value,
    encode_items,
    encode_value,
    is_same,
)
from pvefleet.features.changes.sources.scan_on_node import part_of, scan

DIRECTORY = "var/lib/pvefleet/changes"
"""Outside the black box, which operators copy and share: the record has checksums of secrets."""
_AGENT_LOCK = "var/lib/pvefleet/agent/version"
FORMAT = 2
KEPT_SECONDS = 30 * 86_400
MAX_BYTES = 2_000_000
_SETTLED_SECONDS = 2.0
_OLD_PLACEHOLDER = re.compile(r"<secret:([0-9a-f]+)>")
_VALUES, _TIMES = "changes.json.gz", "changes-times.json"
"""The times are in a file of their own, so that the large file is written only after a change."""


class NewerFormat(ValueError):
    """A newer release has written the record."""


@dataclass(frozen=True, slots=True)
class ChangeJournal:
    """The stored record. Times are in seconds since the epoch, and 0 if there is none.

    Attributes:
        since: the record has every change after this time.
        read_at: when each part of the scan was last read.
        history: for each change, the last observation before it and the first after it.
        written_at: identifies the file of values that was loaded; 0 if that file must be written again.
    """

    since: float = 0.0
    healthy_at: float = 0.0
    read_at: Mapping[str, float] = field(default_factory=dict)
    items: Mapping[Key, Value] = field(default_factory=dict)
    history: tuple[Observation, ...] = ()
    written_at: float = 0.0

    def settled_files(self) -> dict[Key, Value]:
        """Return the files that had not been written just before the last scan, so that their times identify them."""
        limit = self.read_at.get("files", 0.0) - _SETTLED_SECONDS
        files = ((key, value) for key, value in self.items.items() if value.size is not None)
        return {key: value for key, value in files if 0 < value.changed_at < limit}

    def observations(self, present: Mapping[Key, Value]) -> Iterator[Observation]:
        """Yield all that the record knows about its own items and the *present* ones."""
        yield from self.history
        for key in self.items.keys() | present.keys():
            if at := self.read_at.get(part_of(key)):
                yield Observation(key, at, self.items.get(key), "agent")


def load(root: Path) -> ChangeJournal:
    """Return the node's record, which is empty without the agent. Raise ValueError if it is unreadable."""
    try:
        stored = json.loads(gzip.decompress((root / DIRECTORY / _VALUES).read_bytes()))
        if stored["format"] not in (1, FORMAT):
            raise NewerFormat(f"format {stored['format']} needs a newer pvefleet")
        history = tuple(
            Observation(Key(ItemKind(kind), name), float(at), decode_value(value), "agent")
            for kind, name, at, value in stored["history"]
        )
        times = _newer_times(root, stored)
        read_at = {str(part): float(at) for part, at in times["read_at"].items()}
        items = decode_items(stored["items"])
        since, healthy_at = float(stored["since"]), float(times["healthy_at"])
        journal = ChangeJournal(since, healthy_at, read_at, items, history, float(stored["written_at"]))
        return journal if stored["format"] == FORMAT else _from_format_1(journal)
    except FileNotFoundError:
        return ChangeJournal()
    except NewerFormat:
        raise
    except (OSError, EOFError, ValueError, zlib.error, LookupError, TypeError, AttributeError) as error:
        raise ValueError(f"/{DIRECTORY}/{_VALUES} is unreadable: {error}") from error


def _from_format_1(journal: ChangeJournal) -> ChangeJournal:
    """Return *journal* without the lines that the allow list does not admit. Format 1 had those of most files."""

    def allowed(key: Key, value: Value) -> Value:
        if value.lines:
            value = replace(value, lines=tuple(_OLD_PLACEHOLDER.sub(r"<withheld-\1>", line) for line in value.lines))
        return allowed_value(key, value)

    items = {key: allowed(key, value) for key, value in journal.items.items()}
    history = tuple(replace(seen, value=seen.value and allowed(seen.key, seen.value)) for seen in journal.history)
    return replace(journal, items=items, history=history, written_at=0.0)


def _newer_times(root: Path, stored: dict[str, Any]) -> dict[str, Any]:
    """Return the file of times if it belongs to the *stored* values, or else the times inside them."""
    try:
        times = json.loads((root / DIRECTORY / _TIMES).read_bytes())
    except (OSError, ValueError):
        return stored
    return times if isinstance(times, dict) and times.get("written_at") == stored["written_at"] else stored


def updated(
    old: ChangeJournal, items: Mapping[Key, Value], read_parts: set[str], now: float, *, is_healthy: bool
) -> ChangeJournal:
    """Return *old* with the *items* of a new scan. A part that was not read keeps its values."""
    values = {key: value for key, value in old.items.items() if part_of(key) not in read_parts} | dict(items)
    history = list(old.history)
    for key in sorted(old.items.keys() | values.keys()):
        before, after = old.items.get(key), values.get(key)
        if is_same(before, after):
            if before and after:
                # A file that was only written again keeps the time of its last change.
                values[key] = replace(after, changed_at=before.changed_at)
        elif read_at := old.read_at.get(part_of(key)):
            history += (Observation(key, read_at, before, "agent"), Observation(key, now, after, "agent"))
    healthy_at = now if is_healthy else old.healthy_at
    new = ChangeJournal(old.since or now, healthy_at, {**old.read_at, **dict.fromkeys(read_parts, now)}, values)
    # A fault that lasts for long keeps the changes that led to it.
    expired = sum(after.at < (healthy_at or now) - KEPT_SECONDS for after in history[1::2])
    return _without_oldest(replace(new, history=tuple(history)), expired)


def _without_oldest(journal: ChangeJournal, changes: int) -> ChangeJournal:
    if not changes:
        return journal
    return replace(journal, since=journal.history[2 * changes - 1].at, history=journal.history[2 * changes :])


def record(root: Path, now: float, *, is_healthy: bool) -> None:
    """Scan the node and update its record. An unreadable record is replaced, unless a newer release has written it."""
    directory = root / DIRECTORY
    with (root / _AGENT_LOCK).open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        try:
            old = load(root)
        except NewerFormat:
            raise
        except ValueError:
            old = ChangeJournal()
        items, unread = scan(root, old.settled_files())
        read_parts = {part_of(Key(kind, "")) for kind in ItemKind} - unread.keys()
        directory.mkdir(mode=0o700, exist_ok=True)
        new = updated(old, items, read_parts, now, is_healthy=is_healthy)
        times = {"healthy_at": new.healthy_at, "read_at": new.read_at}
        if old.written_at and (new.items, new.history) == (old.items, old.history):
            text = json.dumps(times | {"written_at": old.written_at})
            replace_file(directory / _TIMES, text.encode(), temporary=directory / "half")
        else:
            replace_file(directory / _VALUES, _packed(new, times | {"written_at": now}), temporary=directory / "half")


def _packed(journal: ChangeJournal, times: Mapping[str, object]) -> bytes:
    """Return the content of the file. The oldest changes are dropped until it fits."""
    while True:
        history = [[*seen.key, seen.at, encode_value(seen.value)] for seen in journal.history]
        stored = {"format": FORMAT, "since": journal.since, "items": encode_items(dict(journal.items))}
        packed = gzip.compress(json.dumps({**stored, **times, "history": history}).encode(), 6)
        if len(packed) <= MAX_BYTES:
            return packed
        if not history:
            raise ValueError(f"the configuration needs more than {MAX_BYTES // 1_000_000} MB")
        journal = _without_oldest(journal, max(1, len(history) // 8))
