"""The JSON document in which a node reports its items and their changes."""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace

from pvefleet.facts.changes.items import (
    ItemKind,
    Key,
    Transition,
    Value,
    decode_items,
    decode_transition,
    encode_items,
    encode_transition,
    is_same,
)

FORMAT = 2
_TIMES = ("now", "since", "recorded_since", "healthy_at")


@dataclass(frozen=True, slots=True)
class NodeChanges:
    """What a node is configured with, and what has changed. Times are by its own clock, and 0 if there is none.

    Attributes:
        since: earlier changes are left out.
        recorded_since: the agent knows the former value of every change after this time.
        healthy_at: when the agent last saw a healthy cluster.
        backups: the times of the configuration backups that supplied former values.
        unread: the reason for each part that could not be read. The items of such a part are unknown, not absent.
        items: the present values, except those in /etc/pve.
        transitions: the changes, newest first.
    """

    now: float
    since: float
    recorded_since: float
    healthy_at: float
    backups: tuple[float, ...]
    unread: Mapping[str, str]
    items: Mapping[Key, Value]
    transitions: tuple[Transition, ...]


def encode(state: NodeChanges) -> str:
    """Return the document for *state*."""
    times = {name: getattr(state, name) for name in _TIMES} | {"backups": state.backups}
    values = {"items": encode_items(dict(state.items)), "transitions": list(map(encode_transition, state.transitions))}
    return json.dumps({"format": FORMAT, **times, "unread": state.unread, **values}, separators=(",", ":"))


def decode(text: str | bytes) -> NodeChanges:
    """Reverse :func:`encode`. Raise ValueError for any other text."""
    try:
        data = json.loads(text)
        if data["format"] not in (1, FORMAT):
            raise ValueError(f"format {data['format']} needs a newer pvefleet")
        now, since, recorded_since, healthy_at = (float(data[name]) for name in _TIMES)
        backups, items = tuple(map(float, data["backups"])), decode_items(data["items"])
        unread = {str(part): str(reason) for part, reason in data["unread"].items()}
        transitions = tuple(map(decode_transition, data["transitions"]))
    except (LookupError, TypeError, AttributeError) as error:
        raise ValueError(f"missing or invalid value: {error}") from error
    return NodeChanges(now, since, recorded_since, healthy_at, backups, unread, items, transitions)


def with_values(state: NodeChanges, new_value: Callable[[Key, Value], Value]) -> NodeChanges:
    """Return *state* with *new_value* applied to the changes, newest first, and then to the items."""
    transitions = tuple(
        replace(
            change,
            before=new_value(change.key, change.before) if change.before else None,
            after=new_value(change.key, change.after) if change.after else None,
        )
        for change in state.transitions
    )
    items = {key: new_value(key, value) for key, value in state.items.items()}
    return replace(state, transitions=transitions, items=items)


def rewrite(
    data: bytes,
    new_value: Callable[[Key, Value], Value],
    new_text: Callable[[str], str] = str,
    *,
    without_lines: Collection[Key] = (),
) -> bytes:
    """Return the document *data* with other values, names and errors. The items *without_lines* lose their lines."""
    state = decode(data)
    items = {key: replace(value, lines=None) if key in without_lines else value for key, value in state.items.items()}
    state = with_values(replace(state, items=items), new_value)

    def new_key(key: Key) -> Key:
        return Key(key.kind, new_text(key.name))

    renamed = replace(
        state,
        unread={new_text(part): new_text(reason) for part, reason in state.unread.items()},
        items={new_key(key): value for key, value in state.items.items()},
        transitions=tuple(replace(change, key=new_key(change.key)) for change in state.transitions),
    )
    return encode(renamed).encode()


def common_files(documents: Iterable[bytes]) -> set[Key]:
    """Return the files that are the same in all valid *documents*."""
    nodes = []
    for data in documents:
        with suppress(ValueError):
            nodes.append(decode(data).items)
    files = (key for items in nodes[:1] for key in items if key.kind is ItemKind.FILE)
    return {key for key in files if all(is_same(nodes[0][key], items.get(key)) for items in nodes)}
