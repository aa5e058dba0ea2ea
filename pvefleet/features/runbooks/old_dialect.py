"""Refuse a runbook of release 0.2.0 that would now do something else.

In such a file, a bold or unlisted ``each``, ``if`` or ``after`` was prose. As an item, it could run or repeat commands.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from markdown_it.tree import SyntaxTreeNode

from pvefleet.features.runbooks.front_matter import FrontMatter
from pvefleet.features.runbooks.runbook import RunbookError, WrittenStep
from pvefleet.features.runbooks.step_parts import CONDITION_CALL, CONTROL_ITEMS, PLAIN_ITEM, Part, inline

_OLD_KEYS = {"when", "touches", "takes", "for", "next", "fits", "unless", "causes", "parameters"}


def refuse_changed_meaning(
    front: FrontMatter, blocks: Iterable[SyntaxTreeNode], parts: Iterable[Part], steps: Sequence[WrittenStep]
) -> None:
    """Raise RunbookError for the first such item, unless the file uses any notation of a later release."""
    if not (front.source.lstrip().startswith("+++") and front.table.keys() <= _OLD_KEYS):
        return
    if any(_is_newer_notation(node) for block in blocks for node in block.walk()):
        return
    items = {piece for step in steps for piece in (step.each, *step.when, *step.after)}
    for part in parts:
        value = part.piece.text
        is_built_in = part.key != "each" and (value == "previous" or CONDITION_CALL.fullmatch(value))
        if part.displayed and part.piece in items and not is_built_in:
            message = (
                f"{part.key} in this notation was only displayed up to pvefleet 0.6.0. "
                f"Reword it, or make it take effect with the plain list item: - {part.key}: {value}"
            )
            raise RunbookError(front.file, part.piece.line, message)


def _is_newer_notation(node: SyntaxTreeNode) -> bool:
    if node.type == "fence":
        return node.info.strip() not in ("sh", "console", "text")
    if node.type != "list_item" or not node.children or node.children[0].type != "paragraph":
        return False
    item = PLAIN_ITEM.fullmatch(inline(node.children[0]))
    if item is None or item[1] in CONTROL_ITEMS:
        return False
    return item[1].islower() or item[1].lower() in CONTROL_ITEMS
