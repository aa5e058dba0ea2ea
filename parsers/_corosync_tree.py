"""The syntax tree of corosync.conf: comments, settings and sections, either read from the file or newly created.

The syntax is corosync's: one item per line, comments only on their own lines, and sections as ``name {`` … ``}``.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from typing import Any

from parsers._source import Source

MAX_LINE_BYTES = 511
"""corosync reads lines into a buffer of 512 bytes."""

_OPENING = re.compile(r"\s*([A-Za-z_][A-Za-z0-9_]*)\s*:?\s*\{\s*")
_CLOSING = re.compile(r"\s*\}\s*")
_SETTING = re.compile(r"\s*([A-Za-z_][A-Za-z0-9_.-]*)\s*:\s*(\S|\S[^{}]*\S)\s*")
_REPEATED = frozenset({"interface", "node", "subsys", "logger_subsys", "service"})


@dataclass(frozen=True, slots=True)
class Comment:
    """A comment line or a blank line, verbatim."""

    text: str
    line: int = 0


@dataclass(frozen=True, slots=True)
class Setting:
    """One ``key: value``.

    Attributes:
        key: the key.
        value: the value, without surrounding whitespace.
        line: the line number; 0 if the setting was not read from a file.
        raw: the original line; empty for a new or changed setting, which is formatted when written.
    """

    key: str
    value: str
    line: int = 0
    raw: str = ""


@dataclass(frozen=True, slots=True)
class Section:
    """One ``name { … }``.

    Attributes:
        name: the section's name.
        items: the section's content, in order.
        line: the number of the opening line; 0 if the section was not read from a file.
        opening: the original opening line; empty for a new section, which is formatted when written.
        closing: the original closing line; likewise empty for a new section.
    """

    name: str
    items: tuple[Item, ...]
    line: int = 0
    opening: str = ""
    closing: str = ""

    def setting(self, key: str) -> Setting | None:
        """Return the effective setting for *key*. As in corosync, the last one wins if the key is repeated."""
        return next((item for item in reversed(self.items) if isinstance(item, Setting) and item.key == key), None)

    def get(self, key: str) -> str | None:
        """Return the effective value of *key*, or None."""
        setting = self.setting(key)
        return None if setting is None else setting.value

    def settings(self) -> tuple[tuple[str, str], ...]:
        """Return all settings directly in this section."""
        return tuple((item.key, item.value) for item in self.items if isinstance(item, Setting))

    def sections(self, name: str) -> tuple[Section, ...]:
        """Return the direct subsections called *name*."""
        return tuple(item for item in self.items if isinstance(item, Section) and item.name == name)

    def with_setting(self, key: str, value: str) -> Section:
        """Return a copy with *key* set to *value*. An existing setting keeps its position; a new one is appended."""
        if self.setting(key) is None:
            return replace(self, items=(*self.items, Setting(key, value)))
        items = tuple(
            Setting(key, value, item.line) if isinstance(item, Setting) and item.key == key else item
            for item in self.items
        )
        return replace(self, items=items)

    def without(self, item: Item) -> Section:
        """Return this section without *item*."""
        return replace(self, items=tuple(kept for kept in self.items if kept is not item))


Item = Comment | Setting | Section


def read_items(source: Source) -> tuple[Item, ...]:
    """Return the top-level items of the file.

    Raises:
        ParseError: a line is not understood, a brace is missing, or a setting is outside all sections.
    """
    raw_lines = source.original.split("\n")
    open_sections: list[tuple[int, str, str, list[Item]]] = [(0, "", "", [])]
    for number, raw in enumerate(raw_lines[: len(source.lines)], 1):
        items = open_sections[-1][3]
        text = raw.strip()
        if not text or text.startswith("#"):
            items.append(Comment(raw, number))
        elif opening := _OPENING.fullmatch(raw):
            open_sections.append((number, opening[1], raw, []))
        elif _CLOSING.fullmatch(raw):
            if len(open_sections) == 1:
                raise source.error("unmatched closing brace", number)
            line, name, first, inner = open_sections.pop()
            open_sections[-1][3].append(Section(name, tuple(inner), line, first, raw))
        elif setting := _SETTING.fullmatch(raw):
            if len(open_sections) == 1:
                raise source.error("setting outside any section", number)
            items.append(Setting(setting[1], setting[2], number, raw))
        else:
            raise source.error("expected a section, a setting or a comment", number)
    if len(open_sections) > 1:
        raise source.error("missing closing brace for this section", open_sections[-1][0])
    return tuple(open_sections[0][3])


def write_items(items: tuple[Item, ...], depth: int = 0) -> list[str]:
    """Return the lines of *items*: verbatim if they were read, or indented by two spaces per level if they are new."""
    indent = "  " * depth
    lines: list[str] = []
    for item in items:
        if isinstance(item, Comment):
            lines.append(item.text)
        elif isinstance(item, Setting):
            lines.append(item.raw or f"{indent}{item.key}: {item.value}")
        else:
            lines.append(item.opening or f"{indent}{item.name} {{")
            lines.extend(write_items(item.items, depth + 1))
            lines.append(item.closing or f"{indent}}}")
    return lines


def objections(items: tuple[Item, ...]) -> list[tuple[int, str]]:
    """Return the lines of *items* that corosync or Proxmox VE would misread, as line number and reason."""
    found: list[tuple[int, str]] = []
    keys: set[str] = set()
    for item in items:
        if isinstance(item, Comment):
            continue
        raw = item.raw if isinstance(item, Setting) else item.opening
        if len(raw.encode()) > MAX_LINE_BYTES:
            found.append((item.line, f"corosync truncates lines after {MAX_LINE_BYTES} bytes"))
        name = item.key if isinstance(item, Setting) else item.name
        if name in keys and name not in _REPEATED:
            found.append((item.line, f"{name!r} occurs twice in the same section"))
        keys.add(name)
        if isinstance(item, Section):
            if raw and raw.split() != [item.name, "{"]:
                found.append((item.line, "Proxmox VE requires a space before the brace: 'name {'"))
            found.extend(objections(item.items))
            continue
        if "#" in item.value:
            found.append((item.line, "corosync treats '#' and the text after it as part of the value"))
        elif len(item.value.split()) > 1:
            found.append((item.line, "Proxmox VE rejects values that contain spaces"))
        if raw and raw.split()[0] != f"{item.key}:":
            found.append((item.line, "Proxmox VE requires 'key: value', with a space only after the colon"))
    return found


def tree(item: Item) -> dict[str, Any]:
    """Return *item* as dictionaries."""
    if isinstance(item, Comment):
        return {"text": item.text, "line": item.line}
    if isinstance(item, Setting):
        return {"key": item.key, "value": item.value, "line": item.line}
    return {"name": item.name, "line": item.line, "items": [tree(inner) for inner in item.items]}
