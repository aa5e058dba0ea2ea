"""Parse Markdown into a runbook. Text that looks like a command or an item never fails to take effect silently."""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import chain
from typing import Any

from markdown_it import MarkdownIt
from markdown_it.tree import SyntaxTreeNode

from pvefleet.core.inventory import MAX_TIMEOUT_SECONDS
from pvefleet.features.runbooks.checks import CHECK
from pvefleet.features.runbooks.command_blocks import block_kind
from pvefleet.features.runbooks.front_matter import parse_front_matter
from pvefleet.features.runbooks.old_dialect import refuse_changed_meaning
from pvefleet.features.runbooks.runbook import Piece, Runbook, RunbookError, WrittenStep
from pvefleet.features.runbooks.step_parts import CONDITION_CALL, MANUAL, Part, PartReader, inline, line_of

_REPEATABLE = {
    "prose": "prose",
    "h3": "prose",
    "if": "when",
    "before": "before",
    "after": "after",
    "premise": "premise",
}
_COMMANDS = ("pvefleet", "native", MANUAL)
_MAX_NESTING = 19
"""markdown-it silently drops the content below this level. A list takes two levels."""
_EXPRESSION = re.compile(r"(?:not )?[a-z_][\w.]*(?:$| (?:and|or|in|if|is) | ?[|(\[=!<>])")
_NATIVE_NOT_RUN = (
    "these native commands are not run, because the step has pvefleet commands. Move them to a step of their own, "
    f"or mark the block as ```console {MANUAL} if they are the equivalent for the printed page"
)


def parse_runbook(text: str, *, name: str, language: str, file: str) -> Runbook:
    """Parse *text* as a runbook. Raise RunbookError if it is invalid."""
    # Some keyboards insert a no-break space after # and |, which would silently change a step, condition or command.
    text = text.replace("\N{NO-BREAK SPACE}", " ")
    front = parse_front_matter(text, file)
    # Replace the front matter with blank lines to preserve the line numbers.
    sections = _sections(file, "\n" * front.source.count("\n") + text[len(front.source) :])
    reader = PartReader(file)
    parts = [[part for block in blocks[1:] for part in reader.parts(block)] for blocks in sections]
    head, *steps = (_step(reader, blocks[0], its_parts) for blocks, its_parts in zip(sections, parts, strict=True))
    if head != WrittenStep(head.title, head.prose, lab=head.lab):
        raise RunbookError(file, head.title.line, "commands and conditions must be inside a step (## …)")
    refuse_changed_meaning(front, chain(*sections), chain(*parts), steps)
    return Runbook(
        name=name,
        language=language,
        file=file,
        title=head.title,
        when=front.text("when", required=True).text,
        touches=front.text("touches", required=True).text,
        takes=front.text("takes", required=True).text,
        intro=head.prose,
        steps=tuple(steps),
        parameters=tuple(front.parameters()),
        values=tuple(front.values()),
        prerequisites=front.pieces("prerequisites"),
        fits=front.texts("fits"),
        unless=front.texts("unless"),
        causes=front.texts("causes"),
        rebuilds=front.flag("rebuilds"),
        translates=front.text("translates"),
        clusters=front.text("for"),
        then=front.text("next"),
        lab=head.lab,
        ignored=tuple(f"{file}: line {line}: {problem}" for line, problem in sorted(reader.ignored)),
    )


def _sections(file: str, body: str) -> list[list[SyntaxTreeNode]]:
    """Return the blocks of the introduction and of each step. Each list starts with its heading."""
    # Only the block structure is needed. Parsing inline markup can recurse without bound.
    tokens = MarkdownIt("commonmark").disable("inline").parse(body)
    if deep := next((token for token in tokens if token.nesting > 0 and token.level >= _MAX_NESTING), None):
        raise RunbookError(file, (deep.map or [0])[0] + 1, "lists or quotations are nested too deeply")
    blocks = SyntaxTreeNode(tokens).children
    headings = [at for at, block in enumerate(blocks) if block.tag in ("h1", "h2")]
    if [blocks[at].tag for at in headings] != ["h1", *["h2"] * (len(headings) - 1)] or headings[0] or not headings[1:]:
        line = next((line_of(blocks[at]) for at in headings[1:] if blocks[at].tag == "h1"), 1)
        raise RunbookError(file, line, "a runbook must have one title (# …), followed by its steps (## …)")
    return [blocks[at:end] for at, end in zip(headings, [*headings[1:], None], strict=True)]


def _step(reader: PartReader, heading: SyntaxTreeNode, parts: Sequence[Part]) -> WrittenStep:
    fields: dict[str, Any] = {"prose": ()}
    taken = {part.key for part in parts if not part.displayed}
    for part in parts:
        key, piece = "native" if part.key == MANUAL else part.key, part.piece
        if part.displayed:
            problem = _why_only_displayed(part, taken, in_step=heading.tag == "h2")
            if problem is not None:
                reader.ignored += [(piece.line, f"{key} is only displayed: {problem}")] if problem else []
                key, piece = "prose", Piece(part.displayed, piece.line)
            taken.add(key)
        if key in _REPEATABLE:
            fields[_REPEATABLE[key]] = (*fields.get(_REPEATABLE[key], ()), piece)
        elif key in fields:
            message = "this item or block may occur only once in a step: merge the two, or start a new step"
            raise RunbookError(reader.file, piece.line, message)
        elif key != "within":
            fields[key] = piece
        elif _is_timeout(piece.text):
            fields[key] = float(piece.text)
        else:
            message = f"within: expected a number of seconds from 1 to {MAX_TIMEOUT_SECONDS}"
            raise RunbookError(reader.file, piece.line, message)
    step = WrittenStep(Piece(inline(heading), line_of(heading)), **fields)
    if step.human and step.pvefleet:
        raise RunbookError(reader.file, step.pvefleet.line, "a step cannot have both a human: item and an sh block")
    if step.pvefleet and step.native and MANUAL not in taken:
        reader.ignored.append((step.native.line - 1, _NATIVE_NOT_RUN))
    if MANUAL in taken and not (step.pvefleet or step.human):
        message = f"a ```console {MANUAL} block needs an sh block or a human: item in the same step"
        raise RunbookError(reader.file, step.native.line - 1, message)
    for at, part in enumerate(parts):
        if part.key == "h3" and _has_effect(parts[:at], _COMMANDS) and _has_effect(parts[at:], (*_COMMANDS, "ask")):
            reader.ignored.append((part.piece.line, "this heading does not start a step; use ## for that"))
    return step


def _why_only_displayed(part: Part, taken: set[str], *, in_step: bool) -> str | None:
    """Return why an item in an informal notation cannot take effect, or None if it can.

    The reason is empty for ordinary prose.
    """
    key, value = part.key, part.piece.text
    is_duplicate = key in taken and key not in _REPEATABLE
    if key in ("expect", "otherwise"):
        return "" if is_duplicate or not (in_step and value) else None
    if not in_step:
        return "it must be inside a step (## …)"
    if is_duplicate or not value:
        return "a step may have only one" if value else "it has no value"
    is_built_in, check = bool(CONDITION_CALL.fullmatch(value)), CHECK.fullmatch(value)
    is_custom = check is not None and block_kind(check["command"]) == "native"
    is_valid = {
        "if": is_built_in or is_custom or bool(_EXPRESSION.match(value)),
        "before": is_built_in or is_custom,
        "after": is_built_in or is_custom,
        "each": " in " in value,
        "within": _is_timeout(value),
        "human": "pvefleet" not in taken,
    }
    if not is_valid.get(key, True):
        return "the step has an sh block" if key == "human" else "its value is not valid. Correct or reword it"
    return None


def _is_timeout(text: str) -> bool:
    return text.isascii() and text.isdecimal() and 0 < float(text) <= MAX_TIMEOUT_SECONDS


def _has_effect(parts: Sequence[Part], keys: Sequence[str]) -> bool:
    return any(part.key in keys for part in parts)
