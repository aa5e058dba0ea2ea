"""What is wrong in hosts.toml, or a file like it, with the line it stands in and that line as it should be.

A line is only shown where the file is read with it in place: what was meant is guessed, and then tried.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Callable, Iterator, Sequence
from copy import deepcopy
from pathlib import Path
from typing import Any

from pvefleet.fleet.hosts_meanings import Meant, meanings
from pvefleet.fleet.hosts_schema import SchemaError, similar
from pvefleet.fleet.toml_file import toml_text
from pvefleet.fleet.toml_lines import MOST, Keys, Statement, at, key_text, statements, value_text

_PASSWORD = re.compile(r"""pass\w* = ["'](?!prompt")""", re.IGNORECASE)
"""One that stands there although none should: it is not repeated."""
_EXAMPLE = 'add a line for each node, such as: {}.address = "10.0.1.11"'


Build = Callable[[dict[str, Any]], object]
"""What reads the tables of a file, and raises SchemaError for the first that is not right."""


def explained(path: Path, problem: SchemaError, build: Build) -> tuple[str, str]:
    """Return what a *problem* of the file is, and what to do about it."""
    text = toml_text(path)
    lines = tuple(statements(text)) if len(text) < MOST else ()
    numbers = sorted({one.first for keys in (problem.keys, problem.other) if keys and (one := _place(lines, keys))})
    places = [str(path)]
    if numbers:
        places.append(f"line{'s' if len(numbers) > 1 else ''} {' and '.join(map(str, numbers))}")
    if problem.keys:
        places.append(key_text(problem.keys))
    hint = problem.hint
    if not problem.other and len(text) < MOST and (right := _right(text, lines, problem, build)):
        if problem.known:
            # The corrected line makes the list of valid keys unnecessary.
            hint = similar(problem.keys[-1], problem.known)
        hint = f"{hint}{' ' if hint.endswith('?') else '; '}{right}" if hint else right
    return f"{': '.join(places)}: {problem.reason}", hint


def _place(lines: Sequence[Statement], keys: Keys) -> Statement | None:
    """Return the statement that says what stands at *keys*, or else where it would belong."""
    around = [one for one in lines if one.value is not None and keys[: len(one.path)] == one.path]
    below = [one for one in lines if one.path[: len(keys)] == keys]
    if around or below:
        return (around or below)[0]
    return _place(lines, keys[:-1]) if len(keys) > 1 else None


def _right(text: str, lines: Sequence[Statement], problem: SchemaError, build: Build) -> str:
    """Return the line to write, the first that is accepted; nothing where none is."""
    document = tomllib.loads(text)
    keys, value = problem.keys, at(document, problem.keys)
    if value is None:
        return _to_add(lines, document, keys)
    for meant in meanings(document, problem, value):
        changed = _changed(document, keys, meant)
        if changed is None:
            continue
        written = tuple(_rewritten(lines, keys, meant.keys, changed))
        if any(_PASSWORD.search(right) for _, right in written):
            continue
        if written and _accepted(text, written, meant.keys, build):
            (first, right), *more = written
            also = f" (make the same change in line {', '.join(str(one.first) for one, _ in more)})" if more else ""
            return f"change line {first.first} to: {right}{also}"
    return ""


def _changed(document: dict[str, Any], keys: Keys, meant: Meant) -> dict[str, Any] | None:
    """Return the document with what is *meant* in the place of what stands at *keys*; None where that is taken."""
    made = deepcopy(document)
    *above, last = keys
    parent = at(made, tuple(above))
    if isinstance(parent, list):
        parent[int(last)] = meant.value
        return made
    table = made
    if meant.keys != keys:
        del parent[last]
        for key in meant.keys[:-1]:
            table = table.setdefault(key, {})
            if not isinstance(table, dict):
                return None
        if meant.keys[-1] in table:
            return None
    else:
        table = parent
    table[meant.keys[-1]] = meant.value
    return made


def _rewritten(
    lines: Sequence[Statement], old: Keys, new: Keys, document: dict[str, Any]
) -> Iterator[tuple[Statement, str]]:
    """Yield the statements that have *old* among their own keys, or within their values, with what they should say."""
    for one in lines:
        if one.table[: len(old)] == old:
            continue
        if one.path[: len(old)] == old:
            path = (*new, *one.path[len(old) :])
        elif one.value is not None and old[: len(one.path)] == one.path:
            path = one.path
        else:
            continue
        if one.value is None:
            yield one, f"[{key_text(path)}]"
        elif path[: len(one.table)] == one.table:
            yield one, f"{key_text(path[len(one.table) :])} = {value_text(at(document, path))}"


def _accepted(text: str, written: Sequence[tuple[Statement, str]], keys: Keys, build: Build) -> bool:
    """Is nothing wrong any more with these statements, and with what stands at *keys*?"""
    lines = text.split("\n")
    for one, right in written:
        lines[one.first - 1 : one.last] = [right, *[""] * (one.last - one.first)]
    tried = "\n".join(lines)
    try:
        build(tomllib.loads(tried))
    except SchemaError as again:
        place = _place(tuple(statements(tried)), again.keys)
        same = place is not None and place.first in [one.first for one, _ in written]
        moved_wrongly = keys == again.keys or (keys == again.keys[:-1] and again.known)
        return not same and not moved_wrongly
    except ValueError:
        return False
    return True


def _to_add(lines: Sequence[Statement], document: dict[str, Any], keys: Keys) -> str:
    """Return the line that is missing."""
    if keys == ("clusters",):
        return _EXAMPLE.format("clusters.NAME.nodes.pve01")
    if keys[-1] == "nodes":
        return _EXAMPLE.format(key_text((*keys, "pve01")))
    table, place = at(document, keys[:-1]), _place(lines, keys)
    if keys[-1] != "address" or place is None or place.value is not None or place.path != keys[:-1]:
        return ""
    links = table.get("links")
    address = links[0] if isinstance(links, list) and links and isinstance(links[0], str) else keys[-2]
    return f"add the node's IP address or host name below line {place.last}: address = {value_text(address)}"
