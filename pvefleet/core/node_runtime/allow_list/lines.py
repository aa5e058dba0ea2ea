"""Check one line against the patterns of its file's format."""

from __future__ import annotations

import re
from collections import namedtuple
from hashlib import sha256

WITHHELD = re.compile(r"<withheld-[0-9a-f]+>")
"""Stands for a withheld text. Its digits allow comparisons, but also guessing, so they are never shown or recorded."""
_ANY_PLACEHOLDER = re.compile(r"<(?:withheld|redacted)-[0-9a-f]+>")
"""A recording has serial numbers instead."""
SHOWN_PLACEHOLDER = "<withheld>"
WORD = r"[\w.:/@+,;=*!\[\]-]+"
"""A name, number, address or path, or a list of them."""
WORDS = rf"{WORD}(?:[ \t]+{WORD})*"

_MAX_LENGTH = 100_000
_LINE_COMMENT, _TRAILING_COMMENT = re.compile(r"\A[ \t]*#"), re.compile(r"(?:\A|[ \t])#")
_ITEM_KEY = re.compile(r"[\w-]+=")

# Importing dataclasses or typing would double the time that a node needs to start this code.
Format = namedtuple("Format", ("allowed", "key", "items", "has_trailing_comments"), defaults=("(?!)", "(?!)", True))
"""The patterns of one file format.

allowed: patterns for whole lines. A named group is withheld. In the group ``items``, only some items are.
key: matches the start of another line, whose value is withheld. Its first group is the name of the setting.
items: matches the allowed items of a comma-separated list.
"""
Line = namedtuple("Line", ("marked", "rest", "withheld"))
"""A checked line.

marked: the line with a placeholder for each withheld text.
rest: a valid line without those texts; None if nothing valid remains.
withheld: the names of what was withheld, such as ``args`` or ``comment``.
"""


def placeholder(text: str) -> str:
    """Return the placeholder for *text*. Equal texts get equal placeholders, and a placeholder remains as it is."""
    if WITHHELD.fullmatch(text):
        return text
    return f"<withheld-{sha256(text.encode(errors='backslashreplace')).hexdigest()[:12]}>"


def without_digits(text: str) -> str:
    """Return *text* as it may be shown."""
    return _ANY_PLACEHOLDER.sub(SHOWN_PLACEHOLDER, text)


def check_line(file_format: Format, line: str) -> Line:
    """Return what may leave the node of *line*. White space at its end, such as a carriage return, is kept."""
    text = line.rstrip()
    marked, rest, withheld = _check_text(file_format, text)
    end = line[len(text) :]
    return Line(marked + end, None if rest is None else rest + end, withheld)


def allowed_text(file_format: Format, data: bytes) -> bytes:
    """Return the lines *data* with a placeholder for everything that is withheld."""
    lines = data.decode(errors="surrogateescape").split("\n")
    return "\n".join(check_line(file_format, line).marked for line in lines).encode(errors="surrogateescape")


def _check_text(file_format: Format, text: str) -> Line:
    sign = (_TRAILING_COMMENT if file_format.has_trailing_comments else _LINE_COMMENT).search(text)
    if sign is None or sign.end() == len(text):
        setting = _check_setting(file_format, text[: sign.start()] if sign else text)
        return setting._replace(marked=setting.marked + sign[0]) if sign else setting
    setting = _check_setting(file_format, text[: sign.start()])
    rest = setting.rest if setting.rest and setting.rest.strip() else None
    return Line(setting.marked + sign[0] + placeholder(text[sign.end() :]), rest, (*setting.withheld, "comment"))


def _check_setting(file_format: Format, line: str) -> Line:
    text = line.rstrip()
    if not text:
        return Line(line, line, ())
    for pattern in file_format.allowed if len(text) < _MAX_LENGTH else ():
        if match := re.fullmatch(pattern, text, re.ASCII):
            return _without_groups(file_format, match)
    if key := re.match(rf"{file_format.key}(?=\S)", text, re.ASCII):
        return Line(key[0] + placeholder(text[key.end() :]), None, (key[1],))
    content = text.lstrip(" \t")
    return Line(text.removesuffix(content) + placeholder(content), None, ("line",))


def _without_groups(file_format: Format, match: re.Match[str]) -> Line:
    marked = rest = match.string
    withheld: tuple[str, ...] = ()
    is_valid = True
    for name, text in reversed(match.groupdict().items()):
        if not text:
            continue
        part = _check_items(file_format, text) if name == "items" else Line(placeholder(text), "", (name,))
        start, end = match.span(name)
        marked, rest = marked[:start] + part.marked + marked[end:], rest[:start] + (part.rest or "") + rest[end:]
        withheld, is_valid = part.withheld + withheld, is_valid and part.rest is not None
    return Line(marked, rest if is_valid else None, withheld)


def _check_items(file_format: Format, text: str) -> Line:
    marked, rest, withheld = [], [], []
    for item in text.split(","):
        if not item or re.fullmatch(file_format.items, item, re.ASCII):
            marked.append(item)
            rest.append(item)
        elif key := _ITEM_KEY.match(item):
            marked.append(key[0] + placeholder(item[key.end() :]))
            withheld.append(key[0].removesuffix("="))
        else:
            marked.append(placeholder(item))
            withheld.append("option")
    return Line(",".join(marked), ",".join(rest) or None, tuple(withheld))
