"""Explain an error in hosts.toml or a similar file, with its line number and a corrected line.

A correction is guessed and then tested: it is suggested only if validation accepts the corrected line.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Callable, Iterator, Sequence
from copy import deepcopy
from pathlib import Path
from typing import Any

from pvefleet.fleet.hosts_guesses import Correction, guess_corrections
from pvefleet.fleet.hosts_schema import SchemaError, suggest_similar
from pvefleet.fleet.toml_file import toml_text
from pvefleet.fleet.toml_lines import MAX_CHARACTERS, Keys, Statement, key_text, statements, value_at, value_text

_PASSWORD = re.compile(r"""pass\w* = ["'](?!prompt")""", re.IGNORECASE)
"""Matches a plain-text password, which must not be in the file and is never repeated in a message."""
_EXAMPLE = 'add a line for each node, such as: {}.address = "10.0.1.11"'


Build = Callable[[dict[str, Any]], object]
"""Validates the tables of a file, and raises SchemaError for the first invalid value."""


def explain_schema_error(path: Path, problem: SchemaError, build: Build) -> tuple[str, str]:
    """Return the error message and the hint for a *problem* in the file at *path*."""
    text = toml_text(path)
    lines = tuple(statements(text)) if len(text) < MAX_CHARACTERS else ()
    numbers = sorted(
        {
            statement.first
            for keys in (problem.keys, problem.other)
            if keys and (statement := _find_statement(lines, keys))
        }
    )
    location = [str(path)]
    if numbers:
        location.append(f"line{'s' if len(numbers) > 1 else ''} {' and '.join(map(str, numbers))}")
    if problem.keys:
        location.append(key_text(problem.keys))
    hint = problem.hint
    if (
        not problem.other
        and len(text) < MAX_CHARACTERS
        and (correction := _correction_hint(text, lines, problem, build))
    ):
        if problem.known:
            # The corrected line makes the list of valid keys unnecessary.
            hint = suggest_similar(problem.keys[-1], problem.known)
        hint = f"{hint}{' ' if hint.endswith('?') else '; '}{correction}" if hint else correction
    return f"{': '.join(location)}: {problem.reason}", hint


def _find_statement(lines: Sequence[Statement], keys: Keys) -> Statement | None:
    """Return the statement that defines *keys*, or else the statement under which they would belong."""
    enclosing = [
        statement
        for statement in lines
        if statement.value is not None and keys[: len(statement.path)] == statement.path
    ]
    nested = [statement for statement in lines if statement.path[: len(keys)] == keys]
    if enclosing or nested:
        return (enclosing or nested)[0]
    return _find_statement(lines, keys[:-1]) if len(keys) > 1 else None


def _correction_hint(text: str, lines: Sequence[Statement], problem: SchemaError, build: Build) -> str:
    """Return a hint with the first correction that validation accepts, or an empty string if there is none."""
    document = tomllib.loads(text)
    keys, value = problem.keys, value_at(document, problem.keys)
    if value is None:
        return _missing_line_hint(lines, document, keys)
    for guess in guess_corrections(document, problem, value):
        changed = _with_correction(document, keys, guess)
        if changed is None:
            continue
        written = tuple(_rewritten(lines, keys, guess.keys, changed))
        if any(_PASSWORD.search(new_line) for _, new_line in written):
            continue
        if written and _is_accepted(text, written, guess.keys, build):
            (first, new_line), *others = written
            also = (
                f" (make the same change in line {', '.join(str(statement.first) for statement, _ in others)})"
                if others
                else ""
            )
            return f"change line {first.first} to: {new_line}{also}"
    return ""


def _with_correction(document: dict[str, Any], keys: Keys, correction: Correction) -> dict[str, Any] | None:
    """Return a copy of *document* with the value at *keys* replaced by *correction*, or None if its key is in use."""
    result = deepcopy(document)
    *parent_keys, last = keys
    parent = value_at(result, tuple(parent_keys))
    if isinstance(parent, list):
        parent[int(last)] = correction.value
        return result
    table = result
    if correction.keys != keys:
        del parent[last]
        for key in correction.keys[:-1]:
            table = table.setdefault(key, {})
            if not isinstance(table, dict):
                return None
        if correction.keys[-1] in table:
            return None
    else:
        table = parent
    table[correction.keys[-1]] = correction.value
    return result


def _rewritten(
    lines: Sequence[Statement], old: Keys, new: Keys, document: dict[str, Any]
) -> Iterator[tuple[Statement, str]]:
    """Yield each statement that has the keys *old* in its key or inside its value, with its corrected text."""
    for statement in lines:
        if statement.table[: len(old)] == old:
            continue
        if statement.path[: len(old)] == old:
            path = (*new, *statement.path[len(old) :])
        elif statement.value is not None and old[: len(statement.path)] == statement.path:
            path = statement.path
        else:
            continue
        if statement.value is None:
            yield statement, f"[{key_text(path)}]"
        elif path[: len(statement.table)] == statement.table:
            yield statement, f"{key_text(path[len(statement.table) :])} = {value_text(value_at(document, path))}"


def _is_accepted(text: str, written: Sequence[tuple[Statement, str]], keys: Keys, build: Build) -> bool:
    """Check that validation finds no error in the *written* statements or in the value at *keys*."""
    lines = text.split("\n")
    for statement, new_line in written:
        lines[statement.first - 1 : statement.last] = [new_line, *[""] * (statement.last - statement.first)]
    corrected = "\n".join(lines)
    try:
        build(tomllib.loads(corrected))
    except SchemaError as error:
        location = _find_statement(tuple(statements(corrected)), error.keys)
        in_changed_line = location is not None and location.first in [statement.first for statement, _ in written]
        moved_wrongly = keys == error.keys or (keys == error.keys[:-1] and error.known)
        return not in_changed_line and not moved_wrongly
    except ValueError:
        return False
    return True


def _missing_line_hint(lines: Sequence[Statement], document: dict[str, Any], keys: Keys) -> str:
    """Return a hint with the line that is missing."""
    if keys == ("clusters",):
        return _EXAMPLE.format("clusters.NAME.nodes.pve01")
    if keys[-1] == "nodes":
        return _EXAMPLE.format(key_text((*keys, "pve01")))
    table, statement = value_at(document, keys[:-1]), _find_statement(lines, keys)
    if keys[-1] != "address" or statement is None or statement.value is not None or statement.path != keys[:-1]:
        return ""
    links = table.get("links")
    address = links[0] if isinstance(links, list) and links and isinstance(links[0], str) else keys[-2]
    return f"add the node's IP address or host name below line {statement.last}: address = {value_text(address)}"
