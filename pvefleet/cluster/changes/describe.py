"""Describe a change or a difference in one sentence, with the lines that show the former value."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.cluster.changes.model import Change, Difference, changed_lines
from pvefleet.facts.changes.items import ItemKind, Key, Value

_LABELS = {
    ItemKind.GUEST: "configuration of guest {}",
    ItemKind.PACKAGE: "package {}",
    ItemKind.UNIT: "unit {}",
    ItemKind.KERNEL: "kernel {}",
    ItemKind.MOUNT: "mount {}",
    ItemKind.INTERFACE: "interface {}",
}
_ABSENT = {
    ItemKind.PACKAGE: "not installed",
    ItemKind.PACKAGE_FILE: "as packaged",
    ItemKind.UNIT: "disabled",
    ItemKind.MOUNT: "not mounted",
}
"""The kinds whose value fits on one line, with the text for an item that has no value."""


@dataclass(frozen=True, slots=True)
class Description:
    """*item* is what has changed, and *summary* says how. *lines* start with ``-`` if they are the former or usual."""

    item: str
    summary: str
    lines: tuple[str, ...] = ()


def describe(suspect: Change | Difference, *, with_headings: bool = False) -> Description:
    """Return the description, which has no checksum and no secret. See :func:`changed_lines` for *with_headings*."""
    if isinstance(suspect, Change):
        return _describe_change(suspect, with_headings)
    key, usual, value, others = suspect.key, suspect.usual, suspect.value, ", ".join(suspect.siblings)
    if key.kind in _ABSENT:
        return Description(_label(key), f"{_one_line(key, value)}, but {_one_line(key, usual)} on {others}")
    if usual is None or value is None:
        summary = f"missing, but exists on {others}" if usual else f"does not exist on {others}"
    elif usual.access != value.access:
        summary = f"{value.access}, but {usual.access} on {others}"
        if usual.checksum == value.checksum:
            return Description(_label(key), summary)
        summary += "; the content also differs"
    else:
        summary = f"differs from {others}"
    return Description(_label(key), summary, _lines(usual, value, with_headings))


def _describe_change(change: Change, with_headings: bool) -> Description:
    key, before, after = change.transition.key, change.transition.before, change.transition.after
    if not change.transition.origin:
        summary = _one_line(key, after) if key.kind in _ABSENT else "modified; the former value is unknown"
        return Description(_label(key), summary)
    if key.kind in _ABSENT:
        return Description(_label(key), f"{_one_line(key, before)} -> {_one_line(key, after)}")
    lines = _lines(before, after, with_headings)
    if before is None or after is None:
        return Description(_label(key), "deleted" if before else "created", lines)
    parts = []
    if before.checksum != after.checksum:
        parts.append("changed" if lines else "changed; the content is not shown")
    if before.access and after.access and before.access != after.access:
        parts.append(f"{before.access} -> {after.access}")
    return Description(_label(key), ", ".join(parts), lines)


def _label(key: Key) -> str:
    return _LABELS.get(key.kind, "{}").format(key.name.removesuffix(" mask") if key.kind is ItemKind.UNIT else key.name)


def _one_line(key: Key, value: Value | None) -> str:
    if value is None:
        return "not masked" if key.name.endswith(" mask") else _ABSENT[key.kind]
    return ", ".join(line[1:] for line in changed_lines(None, value))


def _lines(before: Value | None, after: Value | None, with_headings: bool) -> tuple[str, ...]:
    return tuple(line.replace("\t", "  ") for line in changed_lines(before, after, with_headings=with_headings))
