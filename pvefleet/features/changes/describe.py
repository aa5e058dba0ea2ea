"""Describe a change or a difference in one sentence or as evidence, with the lines that show the former value."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from pvefleet.core.formatting import count, span
from pvefleet.core.node_runtime.allow_list.lines import SHOWN_PLACEHOLDER
from pvefleet.facts.changes.items import ItemKind, Key, Value
from pvefleet.features.changes.differences import Change, Difference, changed_lines

_MAX_DIFF_LINES = 6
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
    """A change or a difference, for people.

    Attributes:
        item, summary: what has changed, and how.
        lines: the former or usual lines start with ``-``.
        command: shows the metadata of the file on its node, if its content or a part of it is withheld.
    """

    item: str
    summary: str
    lines: tuple[str, ...] = ()
    command: str = ""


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
    lines = _lines(usual, value, with_headings)
    if not lines and usual and value and None not in (usual.size, value.size) and usual.size != value.size:
        summary += f" ({value.size} bytes instead of {usual.size})"
    return Description(_label(key), summary, lines, _command(key, value, lines))


def _describe_change(change: Change, with_headings: bool) -> Description:
    key, before, after = change.transition.key, change.transition.before, change.transition.after
    if not change.transition.origin:
        if key.kind in _ABSENT:
            return Description(_label(key), _one_line(key, after))
        return Description(_label(key), "modified; the former value is unknown", command=_command(key, after, ()))
    if key.kind in _ABSENT:
        return Description(_label(key), f"{_one_line(key, before)} -> {_one_line(key, after)}")
    lines = _lines(before, after, with_headings)
    if before is None or after is None:
        summary = "deleted" if before else "created"
        if after and not lines and after.size is not None:
            summary += f", {after.size} bytes"
        return Description(_label(key), summary, lines, _command(key, after, lines))
    parts, command = [], ""
    if before.checksum != after.checksum:
        parts.append("changed" if lines else f"changed{_sizes(before, after)}")
        command = _command(key, after, lines)
    if before.access and after.access and before.access != after.access:
        parts.append(f"{before.access} -> {after.access}")
    return Description(_label(key), ", ".join(parts), lines, command)


def _sizes(before: Value, after: Value) -> str:
    if before.size is None or after.size is None:
        return ""
    if before.size == after.size:
        return f", still {after.size} bytes"
    return f", {before.size} -> {after.size} bytes"


def _command(key: Key, value: Value | None, lines: tuple[str, ...]) -> str:
    """Return the command that inspects a file with withheld content. That content may be secret, so it is not shown."""
    if value is None or (value.lines is not None and not any(SHOWN_PLACEHOLDER in line for line in lines)):
        return ""
    if key.kind is ItemKind.GUEST:
        return f"stat /etc/pve/nodes/*/*/{key.name}.conf"
    # Only a regular file has a size.
    return "" if value.size is None else shlex.join(("stat", key.name))


def _label(key: Key) -> str:
    return _LABELS.get(key.kind, "{}").format(key.name.removesuffix(" mask") if key.kind is ItemKind.UNIT else key.name)


def _one_line(key: Key, value: Value | None) -> str:
    if value is None:
        return "not masked" if key.name.endswith(" mask") else _ABSENT[key.kind]
    return ", ".join(line[1:] for line in changed_lines(None, value))


def _lines(before: Value | None, after: Value | None, with_headings: bool) -> tuple[str, ...]:
    return tuple(line.replace("\t", "  ") for line in changed_lines(before, after, with_headings=with_headings))


def suspect_lines(found: Sequence[Change | Difference], now: float) -> tuple[str, ...]:
    """Return one line of evidence for each suspect, followed by its changed lines. *now* is by the nodes' clock."""
    lines = []
    for suspect in found:
        description = describe(suspect, with_headings=True)
        place = f" on {suspect.node}" if suspect.node else ""
        when = f" ({_age(suspect, now)})" if isinstance(suspect, Change) else ""
        lines.append(f"suspect: {description.item}{place}: {description.summary}{when}")
        lines += [f"  {line}" for line in description.lines[:_MAX_DIFF_LINES]]
        if hidden := len(description.lines[_MAX_DIFF_LINES:]):
            lines.append(f"  and {count(hidden, 'more line')}")
        if description.command:
            lines.append(f"  to inspect it{place}: {description.command}")
        if downgrade := _downgrade(suspect):
            lines.append(f"  to install the former version: {downgrade}")
    return tuple(lines)


def _downgrade(suspect: Change | Difference) -> str:
    """Return the command that installs the former version of an upgraded package; empty for any other suspect."""
    if not isinstance(suspect, Change) or suspect.transition.key.kind is not ItemKind.PACKAGE:
        return ""
    key, before = suspect.transition.key, suspect.transition.before
    if not (before and before.lines):
        return ""
    return shlex.join(("apt", "install", f"{key.name}={before.lines[0].split()[0]}"))


def _age(change: Change, now: float) -> str:
    earliest, latest = (span(max(0.0, now - at)) for at in (change.transition.earliest, change.transition.latest))
    return f"{latest} ago" if earliest == latest else f"within the last {earliest}"
