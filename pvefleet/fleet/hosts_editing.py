"""Set values and add tables in hosts.toml while preserving all other lines, comments and their order."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass
from typing import Any

from pvefleet.fleet.toml_lines import Keys, Statement, key_text, statements, value_text

_TEXT_OR_COMMENT = re.compile(r""""(?:[^"\\]|\\.)*"|'[^']*'|(#.*)""")


@dataclass(frozen=True, slots=True)
class HostsChange:
    """A value to set at *keys*. A mapping becomes a new table, with *comment* as a comment in its last line."""

    keys: Keys
    value: Any
    comment: str = ""


class CannotEditError(ValueError):
    """The file's layout does not allow the value to be set without changing other lines."""

    def __init__(self, change: HostsChange) -> None:
        super().__init__(f"{key_text(change.keys)} = {value_text(change.value)}")


def apply_changes(text: str, changes: Sequence[HostsChange]) -> str:
    """Return the TOML *text* with *changes* applied.

    Each candidate edit is parsed again, and is used only if it equals the original document plus the change.

    Raises:
        CannotEditError: there is no such edit for one of the changes.
    """
    for change in changes:
        expected = _with_value(tomllib.loads(text), change.keys, change.value)
        text = next((candidate for candidate in _candidate_edits(text, change) if _parses_to(candidate, expected)), "")
        if not text:
            raise CannotEditError(change)
    return text


def _with_value(document: dict[str, Any], keys: Keys, value: Any) -> dict[str, Any]:
    """Return a copy of *document* with *value* at *keys*. An existing table keeps its other keys."""
    result = deepcopy(document)
    table = result
    for key in keys[:-1]:
        table = table.setdefault(key, {})
    existing = table.get(keys[-1])
    table[keys[-1]] = {**existing, **value} if isinstance(value, Mapping) and isinstance(existing, dict) else value
    return result


def _parses_to(text: str, expected: dict[str, Any]) -> bool:
    try:
        return tomllib.loads(text) == expected
    except ValueError:
        return False


def _candidate_edits(text: str, change: HostsChange) -> Iterator[str]:
    """Yield candidates for *text* with *change* applied, the most natural layout first."""
    lines, parsed = text.split("\n"), tuple(statements(text))
    for statement in parsed:
        if statement.value is not None and change.keys[: len(statement.path)] == statement.path:
            yield _replaced(lines, statement, change)
    if isinstance(change.value, Mapping):
        yield from _table_added(lines, parsed, change)
    else:
        yield from _value_added(lines, parsed, change)


def _replaced(lines: Sequence[str], statement: Statement, change: HostsChange) -> str:
    """Return the text with the statement *statement* rewritten; *change* sets its value or a part of its value."""
    inside = change.keys[len(statement.path) :]
    value = (
        _with_value(statement.value, inside, change.value)
        if inside and isinstance(statement.value, dict)
        else change.value
    )
    old = lines[statement.first - 1 : statement.last]
    indent = old[0][: len(old[0]) - len(old[0].lstrip())]
    comments = [match[1] for line in old for match in _TEXT_OR_COMMENT.finditer(line) if match[1]]
    new = f"{indent}{key_text(statement.keys)} = {value_text(value)}"
    if len(old) == 1 and comments:
        # Keep the comment in its column.
        new = f"{new:{old[0].rindex(comments[0]) - 2}}  {comments.pop()}"
    return "\n".join(
        (*lines[: statement.first - 1], *(indent + comment for comment in comments), new, *lines[statement.last :])
    )


def _value_added(lines: Sequence[str], parsed: Sequence[Statement], change: HostsChange) -> Iterator[str]:
    """Yield candidates that add a value next to the other values of its table, or below the table's header."""
    table_keys = change.keys[:-1]
    siblings = [
        statement
        for statement in parsed
        if statement.value is not None and statement.path[: len(table_keys)] == table_keys
    ]
    for statement in reversed(siblings):
        if len(statement.table) <= len(table_keys):
            yield _insert_lines(lines, statement.last, [_assignment_like(lines, statement, change.keys, change.value)])
    for statement in parsed:
        if statement.value is None and statement.keys == table_keys:
            yield _insert_lines(lines, statement.last, [_line(change.keys[-1:], change.value)])
    # The table has no header, because it contains only subtables. Add a header above them.
    start = min(
        (statement.first - 1 for statement in parsed if statement.path[: len(table_keys)] == table_keys), default=0
    )
    while start and lines[start - 1].startswith("#"):
        start -= 1
    yield _insert_lines(
        lines, start, [f"[{key_text(table_keys)}]", _line(change.keys[-1:], change.value)], separate=True
    )


def _table_added(lines: Sequence[str], parsed: Sequence[Statement], change: HostsChange) -> Iterator[str]:
    """Yield candidates that add a table after its siblings, in the style of the last sibling, or at the end."""
    parent_keys = change.keys[:-1]
    siblings = [
        statement
        for statement in parsed
        if statement.path[: len(parent_keys)] == parent_keys and len(statement.path) > len(parent_keys)
    ]
    comment = [f"# {change.comment}"] if change.comment else []
    block = [f"[{key_text(change.keys)}]", *(_line((key,), value) for key, value in change.value.items()), *comment]
    if siblings:
        last = siblings[-1]
        if last.value is None or len(last.table) > len(parent_keys):
            yield _insert_lines(lines, _table_end(lines, last.last), block, separate=True)
        elif len(last.path) > len(parent_keys) + 1:
            values = change.value.items()
            assignments = [_assignment_like(lines, last, (*change.keys, key), value) for key, value in values]
            yield _insert_lines(lines, last.last, assignments + comment)
        else:
            yield _insert_lines(lines, last.last, [_assignment_like(lines, last, change.keys, change.value), *comment])
    line_count = len(lines)
    while line_count and not lines[line_count - 1].strip():
        line_count -= 1
    yield _insert_lines([*lines[:line_count], ""], line_count, block, separate=True)


def _assignment_like(lines: Sequence[str], like: Statement, keys: Keys, value: Any) -> str:
    """Return an assignment for the table that contains the statement *like*, with the same indentation."""
    model_line = lines[like.first - 1]
    return model_line[: len(model_line) - len(model_line.lstrip())] + _line(keys[len(like.table) :], value)


def _line(keys: Keys, value: Any) -> str:
    return f"{key_text(keys)} = {value_text(value)}"


def _table_end(lines: Sequence[str], last: int) -> int:
    """Return the last line of the table whose last statement ends in line *last*, including its trailing comments."""
    end = last
    while end < len(lines) and lines[end].lstrip().startswith("#"):
        end += 1
    return end if end == len(lines) or not lines[end].strip() else last


def _insert_lines(lines: Sequence[str], after: int, new: Sequence[str], *, separate: bool = False) -> str:
    """Return the text with the *new* lines after line number *after*. *separate* adds a blank line on both sides."""
    before, following = list(lines[:after]), list(lines[after:])
    if separate and before and before[-1].strip():
        before.append("")
    if separate and following and following[0].strip():
        following.insert(0, "")
    return "\n".join((*before, *new, *following))
