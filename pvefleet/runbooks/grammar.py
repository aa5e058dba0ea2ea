"""Parse Markdown into a runbook. Text that looks like a command or condition but would be ignored is rejected."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from difflib import get_close_matches
from typing import Any

from markdown_it import MarkdownIt
from markdown_it.tree import SyntaxTreeNode

from pvefleet.core.inventory import MAX_TIMEOUT_SECONDS
from pvefleet.runbooks.runbook import Parameter, ParameterKind, Piece, Runbook, RunbookError, WrittenStep

_FRONT_MATTER = re.compile(r"\s*\+\+\+[ \t]*\n(.*?)^\+\+\+[ \t]*$", re.DOTALL | re.MULTILINE)
_ITEM = re.compile(r"([A-Za-z]+) ?:(?: (.*))?")
_NAME = re.compile(r"[a-z][a-z0-9_]*")
_LAB = re.compile(r"<!-- lab\n(.*?)-->\s*", re.DOTALL)
_REPEATABLE = {"if": "when", "before": "before", "after": "after"}
_ITEMS = (*_REPEATABLE, "each", "ask", "human", "within")
_FENCES = {"sh": "ours", "console": "native"}
_MAX_NESTING = 19
"""markdown-it silently drops the content below this level. A list takes two levels."""
_TEXTS, _CODES = ("when", "touches", "takes", "for", "next"), ("fits", "unless", "causes")


def parse_runbook(text: str, *, name: str, language: str, file: str) -> Runbook:
    """Parse *text* as a runbook. Raise RunbookError if it is invalid."""
    # Some keyboards insert a no-break space after # and |, which would silently change a step, condition or command.
    text = text.replace("\N{NO-BREAK SPACE}", " ")
    front = _FRONT_MATTER.match(text)
    if front is None:
        raise RunbookError(file, 1, "a runbook must start with TOML front matter between two lines of +++")
    table = _FrontMatter(file, text[: front.end()], _toml(file, text, front))
    # Replace the front matter with blank lines to preserve the line numbers.
    body = "\n" * text.count("\n", 0, front.end()) + text[front.end() :]
    # Only the block structure is needed. Parsing inline markup can recurse without bound.
    tokens = MarkdownIt("commonmark").disable("inline").parse(body)
    if deep := next((token for token in tokens if token.nesting > 0 and token.level >= _MAX_NESTING), None):
        raise RunbookError(file, (deep.map or [0])[0] + 1, "lists or quotations are nested too deeply")
    blocks = SyntaxTreeNode(tokens).children
    headings = [at for at, block in enumerate(blocks) if block.tag in ("h1", "h2")]
    if [blocks[at].tag for at in headings] != ["h1", *["h2"] * (len(headings) - 1)] or headings[0] or not headings[1:]:
        line = next((_line(blocks[at]) for at in headings[1:] if blocks[at].tag == "h1"), 1)
        raise RunbookError(file, line, "a runbook must have one title (# …), followed by its steps (## …)")
    head, *steps = (_step(file, blocks[at:end]) for at, end in zip(headings, [*headings[1:], None], strict=True))
    if head != WrittenStep(head.title, head.prose, lab=head.lab):
        raise RunbookError(file, head.title.line, "commands and conditions must be inside a step (## …)")
    table.reject_unknown_keys(*_TEXTS, *_CODES, "parameters")
    return Runbook(
        name=name,
        language=language,
        file=file,
        title=head.title,
        when=table.text("when", required=True).text,
        touches=table.text("touches", required=True).text,
        takes=table.text("takes", required=True).text,
        intro=head.prose,
        steps=tuple(steps),
        parameters=tuple(_parameters(table)),
        fits=table.texts("fits"),
        unless=table.texts("unless"),
        causes=table.texts("causes"),
        clusters=table.text("for"),
        then=table.text("next"),
        lab=head.lab,
    )


def _toml(file: str, text: str, front: re.Match[str]) -> dict[str, Any]:
    try:
        return tomllib.loads("\n" * text.count("\n", 0, front.start(1)) + front[1])
    except (ValueError, RecursionError) as error:
        line = re.search(r" \(at line (\d+)", str(error))
        reason = str(error).partition(" (at ")[0]
        raise RunbookError(
            file, int(line[1]) if line else 1, f"the front matter is not valid TOML: {reason}"
        ) from error


@dataclass(frozen=True, slots=True)
class _FrontMatter:
    """A table of the front matter. *source* is the text that is searched for the line numbers of its keys."""

    file: str
    source: str
    table: Mapping[str, Any]

    def line(self, key: str) -> int:
        match = re.search(rf"(^|[.{{,] *){re.escape(key)} *[=\]]", self.source, re.MULTILINE)
        return self.source.count("\n", 0, match.end()) + 1 if match else 1

    def error(self, key: str, problem: str) -> RunbookError:
        return RunbookError(self.file, self.line(key), f"{key}: {problem}")

    def reject_unknown_keys(self, *known: str) -> None:
        for key in sorted(self.table.keys() - set(known)):
            raise self.error(key, f"unknown key{_suggestion(key, known)}")

    def text(self, key: str, *, required: bool = False) -> Piece:
        value = self.table.get(key, "")
        if type(value) not in (str, int) or (required and value == ""):
            raise self.error(key, "expected a quoted string" if key in self.table else "this key is required")
        return Piece(str(value), self.line(key))

    def texts(self, key: str) -> tuple[str, ...]:
        value = self.table.get(key, [])
        if not isinstance(value, list) or not all(isinstance(item, str) and item for item in value):
            raise self.error(key, "expected a list of quoted strings")
        return tuple(value)

    def subtable(self, key: str) -> _FrontMatter:
        if not isinstance(value := self.table.get(key, {}), dict):
            raise self.error(key, "expected a table")
        return replace(self, table=value)


def _suggestion(word: str, known: tuple[str, ...]) -> str:
    near = get_close_matches(word.lower(), known, 1)
    return f"; did you mean {near[0]}?" if near else f"; expected one of {', '.join(known)}"


def _parameters(front: _FrontMatter) -> Iterator[Parameter]:
    tables = front.subtable("parameters")
    for name in tables.table:
        table = tables.subtable(name)
        table.reject_unknown_keys("is", "about", "from", "default", "rehearse")
        kind = table.text("is").text or ParameterKind.TEXT
        if not _NAME.fullmatch(name):
            raise tables.error(name, "a parameter name may contain only lowercase letters, digits and _")
        if kind not in set(ParameterKind):
            raise tables.error(name, f"unknown parameter type {kind}{_suggestion(kind, tuple(ParameterKind))}")
        about = table.text("about", required=True).text
        yield Parameter(
            name, ParameterKind(kind), about, table.texts("from"), table.text("default"), table.text("rehearse")
        )


def _line(block: SyntaxTreeNode) -> int:
    return block.map[0] + 1 if block.map else 1


def _inline(block: SyntaxTreeNode) -> str:
    return " ".join(line.strip() for line in block.children[0].content.splitlines())


def _step(file: str, blocks: list[SyntaxTreeNode]) -> WrittenStep:
    parts: dict[str, Any] = {"prose": ()}
    for key, piece in (part for block in blocks[1:] for part in _parts(file, block)):
        if key in ("prose", *_REPEATABLE.values()):
            parts[key] = (*parts.get(key, ()), piece)
        elif key in parts:
            message = "this item or block may occur only once in a step: merge the two, or start a new step"
            raise RunbookError(file, piece.line, message)
        elif key != "within":
            parts[key] = piece
        elif piece.text.isascii() and piece.text.isdecimal() and 0 < float(piece.text) <= MAX_TIMEOUT_SECONDS:
            parts[key] = float(piece.text)
        else:
            raise RunbookError(
                file, piece.line, f"within: expected a number of seconds from 1 to {MAX_TIMEOUT_SECONDS}"
            )
    step = WrittenStep(Piece(_inline(blocks[0]), _line(blocks[0])), **parts)
    if step.human and step.ours:
        raise RunbookError(file, step.ours.line, "a step cannot have both a human: item and an sh block")
    return step


def _parts(file: str, block: SyntaxTreeNode, prefix: str = "") -> Iterator[tuple[str, Piece]]:
    """Yield the step fields that a block provides, as (field, piece). Lines of prose are prefixed with *prefix*."""
    line = _line(block)
    if block.type in ("paragraph", "heading"):
        yield "prose", Piece(f"**{_inline(block)}**" if block.type == "heading" else prefix + _inline(block), line)
    elif block.type == "fence" and block.info.strip() in _FENCES:
        yield _FENCES[block.info.strip()], Piece(block.content, line + 1)
    elif block.type in ("fence", "code_block"):
        if block.type != "fence" or block.info.strip() != "text":
            message = (
                "a code block must be ```sh (pvefleet commands), ```console (native commands) or ```text (display)"
            )
            raise RunbookError(file, line, message)
        yield from (("prose", Piece(f"    {text}", line)) for text in block.content.splitlines())
    elif block.type == "html_block":
        if lab := _LAB.fullmatch(block.content):
            yield "lab", Piece(lab[1], line + 1)
        elif not block.content.lstrip().startswith("<!--"):
            yield "prose", Piece(" ".join(block.content.split()), line)
    elif block.type == "list_item" and (item := _item(file, block)):
        yield item
        yield from (part for child in block.children[1:] for part in _parts(file, child))
    else:
        leads = {"blockquote": "> ", "bullet_list": "- ", "ordered_list": "- "}
        yield from (part for child in block.children for part in _parts(file, child, leads.get(block.type, prefix)))


def _item(file: str, item: SyntaxTreeNode) -> tuple[str, Piece] | None:
    """Return the step field that a list item sets, as (field, piece), or None if the item is prose."""
    match = (
        _ITEM.fullmatch(_inline(item.children[0])) if item.children and item.children[0].type == "paragraph" else None
    )
    if match is None or not (match[1].islower() or match[1].lower() in _ITEMS):
        return None
    if match[1] not in _ITEMS:
        raise RunbookError(file, _line(item), f"unknown step item {match[1]}{_suggestion(match[1], _ITEMS)}")
    if not match[2]:
        raise RunbookError(file, _line(item), f"step item {match[1]} has no value")
    return _REPEATABLE.get(match[1], match[1]), Piece(match[2], _line(item))
