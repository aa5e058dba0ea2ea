"""Parsing and formatting of Proxmox VE section files: a `type: id` line followed by indented `key value` lines."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from urllib.parse import quote, unquote

_FIRST = ("comment", "disable")


@dataclass(slots=True)
class Section:
    """One section. Options are kept in the order read, and written sorted with `comment` and `disable` first."""

    type: str
    id: str
    options: dict[str, str] = field(default_factory=dict)


def parse(text: str) -> dict[str, Section]:
    """Return the sections by ID, in file order. An option without a value is read as "1"."""
    sections: dict[str, Section] = {}
    current: Section | None = None
    for line in text.splitlines():
        if not line.strip():
            current = None
        elif not line[0].isspace():
            kind, _, name = line.partition(":")
            current = Section(kind.strip(), name.strip())
            sections[current.id] = current
        elif current is not None:
            key, _, value = line.strip().partition(" ")
            current.options[key] = value.strip() or "1"
    return sections


def text(sections: Mapping[str, Section], *, flags: tuple[str, ...] = ()) -> str:
    """Format the sections as a file. The options named in `flags` are written without a value."""
    return "".join(_section(section, flags) for section in sections.values())


def _section(section: Section, flags: tuple[str, ...]) -> str:
    first = [key for key in _FIRST if key in section.options]
    keys = [*first, *sorted(key for key in section.options if key not in _FIRST)]
    lines = [f"\t{key}" if key in flags else f"\t{key} {section.options[key]}" for key in keys]
    return "\n".join([f"{section.type}: {section.id}", *lines]) + "\n\n"


def encode_comment(comment: str) -> str:
    """Percent-encode a comment so that it fits on one line of the rules file."""
    return quote(comment, safe=" !\"#$&'()*+,-./;<=>?@[\\]^_`{|}~")


def decode_comment(comment: str) -> str:
    """Decode a percent-encoded comment."""
    return unquote(comment)
