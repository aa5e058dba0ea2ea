"""Read the Markdown blocks of a runbook step as parts: prose, items and commands."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from difflib import get_close_matches
from html import unescape

from markdown_it.tree import SyntaxTreeNode

from pvefleet.features.runbooks import command_blocks
from pvefleet.features.runbooks.checks import CHECK
from pvefleet.features.runbooks.conditions import CONDITION_NAMES
from pvefleet.features.runbooks.front_matter import suggestion
from pvefleet.features.runbooks.runbook import Piece, RunbookError

CONTROL_ITEMS = ("if", "before", "after", "each", "ask", "human", "within")
"""The items that change what a run does. ``expect`` and ``otherwise`` are only displayed."""
ITEMS = (*CONTROL_ITEMS, "expect", "otherwise")
_PLAIN_ITEMS = (*ITEMS, "premise")
"""``premise`` is an item only as ``- premise: …``."""
CONDITION_CALL = re.compile(rf"(?:{'|'.join(CONDITION_NAMES)})\(.*")
PLAIN_ITEM = re.compile(r"([A-Za-z]+) ?:(?: (.*))?")
_DECORATED_ITEM = re.compile(r"(?:\[[ xX]\] )?([*_`]*)([A-Za-z]+)(?:\1 ?:| ?:\1) *(.*)")
_TABLE_RULE = re.compile(r"(?=.*\|)[|: ]*-[-|: ]*")
_LAB = re.compile(r"<!-- lab\n(.*?)-->\s*", re.DOTALL)
_SHELLS = ("sh", "bash", "shell", "zsh", "console", "shell-session", "sh-session", "terminal")
MANUAL = "manual"
"""The word after a fence's language that marks native commands as the equivalent of the step's pvefleet commands."""
TEXT_BLOCK_INDENT = "    "
"""Starts each piece of prose that is a line of a ``text`` block."""
_NOT_RUN = "this command is only displayed; put it in a ```console or ```sh block to run it, or in a ```text block"


@dataclass(frozen=True, slots=True)
class Part:
    """A part of a step. *key* is ``prose``, an item's keyword, ``pvefleet``, ``native``, ``manual``, ``lab`` or ``h3``.

    *displayed* is set for an item in an informal notation: the prose to show if the item cannot take effect.
    """

    key: str
    piece: Piece
    displayed: str = ""


@dataclass
class PartReader:
    """Reads the blocks of one file.

    Attributes:
        ignored: the text that looks like a command or an item but has no effect, as (line, explanation).
    """

    file: str
    ignored: list[tuple[int, str]] = field(default_factory=list)

    def parts(self, block: SyntaxTreeNode, prefix: str = "") -> Iterator[Part]:
        """Yield the parts that a block provides. Lines of prose are prefixed with *prefix*."""
        if block.type == "heading":
            yield Part("h3", Piece(f"**{inline(block)}**", line_of(block)))
        elif block.type == "paragraph":
            yield from self._paragraph(_lines(block), line_of(block), prefix)
        elif block.type in ("fence", "code_block"):
            yield from self._code(block)
        elif block.type == "html_block":
            yield from self._html(block)
        elif block.type == "list_item" and (item := self._plain_item(block)):
            yield item
            yield from (part for child in block.children[1:] for part in self.parts(child))
        else:
            leads = {"blockquote": "> ", "bullet_list": "- ", "ordered_list": "- "}
            yield from (part for child in block.children for part in self.parts(child, leads.get(block.type, prefix)))

    def _plain_item(self, item: SyntaxTreeNode) -> Part | None:
        """Return a list item of the form ``- keyword: value``, or None."""
        first = item.children[0] if item.children else None
        match = PLAIN_ITEM.fullmatch(inline(first)) if first and first.type == "paragraph" else None
        if first is None or match is None or not (match[1].islower() or match[1].lower() in CONTROL_ITEMS):
            return None
        keyword, line = match[1].lower(), line_of(item)
        if keyword not in _PLAIN_ITEMS:
            raise RunbookError(self.file, line, f"unknown step item {keyword}{suggestion(keyword, _PLAIN_ITEMS)}")
        if not match[2]:
            raise RunbookError(self.file, line, f"step item {keyword} has no value")
        for number, text in enumerate(_lines(first)[1:], line + 1):
            if other := _keyword(text):
                self.ignored.append((number, f"{other} continues the {keyword} item above; start the line with a dash"))
        return Part(keyword, Piece(match[2], line))

    def _paragraph(self, lines: Sequence[str], first: int, prefix: str) -> Iterator[Part]:
        """Yield a paragraph as prose. A line that starts with a keyword, in any emphasis, starts an item."""
        if table := _table_rows(lines):
            yield from self._paragraph(lines[: table.start], first, prefix)
            yield Part("prose", Piece("\n".join(lines[table.start : table.stop]), first + table.start))
            yield from self._paragraph(lines[table.stop :], first + table.stop, prefix)
            return
        pieces: list[Piece] = []
        for at, text in enumerate(lines):
            is_inside_tags = bool(pieces) and _has_open_tag(pieces[-1].text)
            if is_inside_tags and _keyword(text) in CONTROL_ITEMS:
                self.ignored.append((first + at, f"{_keyword(text)} is only displayed: it is inside {{% … %}}"))
            if is_inside_tags or (pieces and not _keyword(text)):
                pieces[-1] = Piece(f"{pieces[-1].text} {text}", pieces[-1].line)
            else:
                pieces.append(Piece(text, first + at))
            if command_blocks.looks_like_command(text) and not _keyword(pieces[-1].text):
                self.ignored.append((first + at, _NOT_RUN))
        for piece in pieces:
            match = _DECORATED_ITEM.fullmatch(piece.text)
            if match and match[2].lower() in ITEMS:
                yield Part(match[2].lower(), Piece(match[3], piece.line), prefix + piece.text)
                continue
            if match and _is_misspelled_item(match[2], match[3]):
                self.ignored.append((piece.line, f"unknown step item {match[2]}{suggestion(match[2], ITEMS)}"))
            yield Part("prose", Piece(prefix + piece.text, piece.line))

    def _code(self, block: SyntaxTreeNode) -> Iterator[Part]:
        info, line = block.info.strip() if block.type == "fence" else "", line_of(block)
        language, *words = info.lower().split() or [""]
        if info == "text":
            yield from (Part("prose", Piece(TEXT_BLOCK_INDENT + text, line)) for text in block.content.splitlines())
            return
        if language not in _SHELLS or words not in ([], [MANUAL]):
            message = "mark this code block as ```sh (pvefleet commands), ```console (native commands) or ```text"
            raise RunbookError(self.file, line, message)
        piece = command_blocks.normalized(self.file, Piece(block.content, line + 1))
        for number in command_blocks.commented_commands(piece):
            self.ignored.append((number, "a line that starts with # is a comment; to run it, write NODE# COMMAND"))
        kind = command_blocks.block_kind(block.content) or ("native" if language == "console" else "pvefleet")
        yield Part(MANUAL if words else kind, piece)

    def _html(self, block: SyntaxTreeNode) -> Iterator[Part]:
        line = line_of(block)
        if lab := _LAB.fullmatch(block.content):
            yield Part("lab", Piece(lab[1], line + 1))
        elif not block.content.lstrip().startswith("<!--"):
            for number, text in enumerate(block.content.splitlines(), line):
                bare = unescape(re.sub(r"<[^<>]*>", "", text)).strip()
                if command_blocks.looks_like_command(bare) or _keyword(bare.removeprefix("- ")) or "```" in bare:
                    self.ignored.append((number, "text inside HTML is only displayed; add an empty line before it"))
            yield Part("prose", Piece(" ".join(block.content.split()), line))
        elif re.match(r"\s*<!--\s*lab\b", block.content):
            self.ignored.append((line, "this is an ordinary comment; a lab block starts with the line <!-- lab"))


def line_of(block: SyntaxTreeNode) -> int:
    """Return the line of the file on which *block* starts."""
    return block.map[0] + 1 if block.map else 1


def inline(block: SyntaxTreeNode) -> str:
    """Return the text of a paragraph or heading on one line."""
    return " ".join(_lines(block))


def _lines(block: SyntaxTreeNode) -> list[str]:
    return [line.strip() for line in block.children[0].content.splitlines()]


def _keyword(text: str) -> str:
    """Return the keyword with which *text* starts, or empty."""
    match = _DECORATED_ITEM.fullmatch(text)
    return match[2].lower() if match and match[2].lower() in ITEMS else ""


def _table_rows(lines: Sequence[str]) -> range | None:
    """Return the indexes of the first table in a paragraph, including the template tags among its rows."""
    rule = next((at for at in range(1, len(lines)) if "|" in lines[at - 1] and _TABLE_RULE.fullmatch(lines[at])), None)
    if rule is None:
        return None
    is_row = [("|" in line or line.startswith("{%")) and not _keyword(line) for line in lines]
    end = next((at for at in range(rule, len(lines)) if not is_row[at]), len(lines))
    # A template block that surrounds the table must stay in one piece with it.
    if _has_open_tag(" ".join(lines[: rule - 1])) or _has_open_tag(" ".join(lines[:end])):
        return None if any(map(_keyword, lines)) else range(len(lines))
    return range(rule - 1, end)


def _has_open_tag(text: str) -> bool:
    """Check whether *text* starts a template block that it does not end."""
    tags = re.findall(r"\{%[-+]?\s*(end)?(?:if|for|with|filter|raw|macro|call)\b", text)
    return tags.count("") > tags.count("end")


def _is_misspelled_item(word: str, value: str) -> bool:
    is_condition = CONDITION_CALL.fullmatch(value) or CHECK.fullmatch(value)
    return bool(is_condition or get_close_matches(word.lower(), CONTROL_ITEMS, 1, 0.8))
