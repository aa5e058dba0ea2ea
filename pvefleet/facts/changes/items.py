"""The unit of comparison: an item, such as a file or a package, and its value at one time."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, NamedTuple


class ItemKind(StrEnum):
    """The kinds of item. The values are stored on the nodes and in recordings."""

    FILE = "file"
    """A file, directory or symbolic link, by its path."""
    GUEST = "guest"
    """The current configuration of a guest, by its VMID. A migration does not change it."""
    PACKAGE = "package"
    PACKAGE_FILE = "package-file"
    """A program or library of a package, by its path. It has a value only while it differs from the package."""
    UNIT = "unit"
    """A systemd unit. It has a value only while it is enabled or masked."""
    KERNEL = "kernel"
    MOUNT = "mount"
    INTERFACE = "interface"


class Key(NamedTuple):
    """Identifies an item on one node."""

    kind: ItemKind
    name: str

    @property
    def is_shared(self) -> bool:
        """Whether the item is in /etc/pve, and therefore the same on all members."""
        return self.kind is ItemKind.GUEST or self.name.startswith("/etc/pve/")


@dataclass(frozen=True, slots=True)
class Value:
    """The value of an item. An item that does not exist has the value None.

    Attributes:
        checksum: identifies the content. It is never shown, because the content may be a short password.
        lines: the content that the allow list admits; None if the format is not on that list.
        access: the permissions, owner and group, such as ``0644 root:root``; empty if they are unknown.
        changed_at: when the item got this value, in seconds since the epoch; 0 if that is unknown.
        size: the bytes of a regular file; None for other items, or if the size was not recorded.
    """

    checksum: str
    lines: tuple[str, ...] | None = None
    access: str = ""
    changed_at: float = 0.0
    size: int | None = None


@dataclass(frozen=True, slots=True)
class Observation:
    """The value that an item had at the time *at*. *origin* is ``agent``, ``backup``, ``dpkg`` or ``now``."""

    key: Key
    at: float
    value: Value | None
    origin: str


@dataclass(frozen=True, slots=True)
class Transition:
    """One change of an item. It happened between *earliest* and *latest*, which are equal if the time is known.

    Attributes:
        origin: where *before* comes from. It is empty if only the modification time shows the change. The former
            value is then unknown, and the item may only have been written again.
    """

    key: Key
    before: Value | None
    after: Value | None
    earliest: float
    latest: float
    origin: str


def checksum_of(data: bytes) -> str:
    """Return a checksum that is just long enough to detect a change."""
    return hashlib.sha256(data).hexdigest()[:12]


def plain_value(lines: Iterable[str], changed_at: float = 0.0) -> Value:
    """Return the value that consists of *lines*."""
    lines = tuple(lines)
    return Value(checksum_of("\n".join(lines).encode(errors="replace")), lines, changed_at=changed_at)


def is_same(first: Value | None, second: Value | None) -> bool:
    """Check that two values have the same content, and the same access as far as it is known."""
    if first is None or second is None:
        return first is second
    if first.access and second.access and first.access != second.access:
        return False
    return first.checksum == second.checksum


def encode_value(value: Value | None) -> list[Any] | None:
    """Return *value* for a JSON document."""
    return [value.checksum, value.lines, value.access, value.changed_at, value.size] if value else None


def decode_value(data: Any) -> Value | None:
    """Reverse :func:`encode_value`."""
    if data is None:
        return None
    checksum, lines, access, changed_at, *size = data  # Format 1 has no size.
    lines = None if lines is None else tuple(map(str, lines))
    return Value(str(checksum), lines, str(access), float(changed_at), *(int(n) for n in size if n is not None))


def encode_items(items: dict[Key, Value]) -> list[Any]:
    """Return *items* for a JSON document."""
    return [[*key, encode_value(value)] for key, value in items.items()]


def decode_items(data: Any) -> dict[Key, Value]:
    """Reverse :func:`encode_items`."""
    values = {Key(ItemKind(kind), str(name)): decode_value(value) for kind, name, value in data}
    return {key: value for key, value in values.items() if value}


def encode_transition(change: Transition) -> list[Any]:
    """Return *change* for a JSON document."""
    before, after = encode_value(change.before), encode_value(change.after)
    return [*change.key, before, after, change.earliest, change.latest, change.origin]


def decode_transition(data: Any) -> Transition:
    """Reverse :func:`encode_transition`."""
    kind, name, before, after, earliest, latest, origin = data
    key = Key(ItemKind(kind), str(name))
    return Transition(key, decode_value(before), decode_value(after), float(earliest), float(latest), str(origin))
