"""Set values and add tables in hosts.toml with tomlkit, which preserves all other lines, comments and their order."""

from __future__ import annotations

import tomllib
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from pvefleet.transport.toml_lines import key_text


@dataclass(frozen=True, slots=True)
class HostsChange:
    """A value to set at *keys*. A dict updates a table, or becomes a new table with *comment* in its last line."""

    keys: tuple[str, ...]
    value: Any
    comment: str = ""


class CannotEditError(ValueError):
    """tomlkit cannot set the value without losing a comment or changing other values."""

    def __init__(self, change: HostsChange) -> None:
        super().__init__(f"{key_text(change.keys)} = {_inline(change.value).as_string()}")


def apply_changes(text: str, changes: Sequence[HostsChange]) -> str:
    """Return the TOML *text* with *changes* applied. Raise CannotEditError if that is not possible."""
    for change in changes:
        text = _apply(text, change)
    return text


def _apply(text: str, change: HostsChange) -> str:
    """Return *text* with one change, which tomllib has verified.

    tomlkit puts a new table between dotted keys such as ``nodes.pve01.address``, so that the keys after it move into
    that table. Such a table goes to the end of the file instead.
    """
    from tomlkit.exceptions import TOMLKitError

    if text and not text.endswith("\n"):
        text += "\n"
    expected = table = tomllib.loads(text)
    for key in change.keys[:-1]:
        table = table.setdefault(key, {})
    old, new = table.get(change.keys[-1]), change.value
    table[change.keys[-1]] = old | new if isinstance(old, dict) and isinstance(new, dict) else new

    for kept, edited in (("", text), (f"{text.rstrip()}\n\n", "")):
        with suppress(ValueError, TOMLKitError):
            result = kept + _move_above_comments(edited, _edit(edited, change))
            if tomllib.loads(result) == expected and result.count("#") >= text.count("#"):
                return result
    raise CannotEditError(change)


def _edit(text: str, change: HostsChange) -> str:
    import tomlkit
    from tomlkit.items import InlineTable

    document = tomlkit.parse(text)
    table: Any = document
    *parents, name = change.keys
    for key in parents:
        if key not in table:
            table[key] = {} if isinstance(table, InlineTable) else tomlkit.table(is_super_table=True)
        table = table[key]
    old, new = table.get(name), change.value
    if isinstance(old, list) and isinstance(new, list):
        # Assigning the whole list would drop the comments between its items.
        while len(old) > len(new):
            old.pop()
        for index, item in enumerate(new[: len(old)]):
            old[index] = item
        old.extend(new[len(old) :])
    elif isinstance(old, dict) and isinstance(new, dict):
        old.update(new)
    elif old is None and isinstance(new, dict) and not isinstance(table, InlineTable):
        section = tomlkit.table()
        section.update({key: _inline(value) for key, value in new.items()})
        if change.comment:
            section.add(tomlkit.comment(change.comment))
        table[name] = section
    else:
        table[name] = _inline(new)
    return tomlkit.dumps(document)


def _inline(value: Any) -> Any:
    import tomlkit

    if not isinstance(value, dict):
        return tomlkit.item(value)
    table = tomlkit.inline_table()
    table.update(value)
    return table


def _move_above_comments(before: str, after: str) -> str:
    """Return *after* with its inserted lines above the comments that introduce the next table.

    tomlkit counts those comments as part of the previous table, and inserts between them and their heading.
    """
    old, new = before.split("\n"), after.split("\n")
    start = next((index for index, (left, right) in enumerate(zip(old, new, strict=False)) if left != right), len(old))
    end = start + len(new) - len(old)
    if end <= start or new[end:] != old[start:] or not any(old[start:]):
        return after
    inserted = "\n".join(new[start:end]).strip("\n").split("\n")
    top = start
    while top and old[top - 1].lstrip()[:1] in ("", "#"):
        top -= 1
    position = next((index for index in range(top, start + 1) if not old[index].strip()), top)
    if inserted[0].lstrip().startswith("["):
        if position:
            inserted.insert(0, "")
        if old[position].strip():
            inserted.append("")
    return "\n".join((*old[:position], *inserted, *old[position:]))
