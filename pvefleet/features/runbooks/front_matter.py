"""Parse the front matter of a runbook: TOML between lines of ``+++``, or YAML between lines of ``---``."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

from pvefleet.core.formatting import suggest_similar
from pvefleet.core.toml_keys import overlong_key
from pvefleet.features.runbooks.runbook import Parameter, ParameterKind, Piece, RunbookError

_FRONT_MATTER = re.compile(r"\s*(\+\+\+|---)[ \t]*\n(.*?)^\1[ \t]*$", re.DOTALL | re.MULTILINE)
_NAME = re.compile(r"[a-z][a-z0-9_]*")
_SYNONYMS = {"when": "symptoms", "touches": "impact", "takes": "duration"}
_KEYS = (
    *(*_SYNONYMS.values(), *_SYNONYMS, "prerequisites", "parameters", "values"),
    *("fits", "unless", "causes", "for", "rebuilds", "next", "translates"),
)


@dataclass(frozen=True, slots=True)
class FrontMatter:
    """A table of the front matter. *source* is the text that is searched for the line numbers of its keys."""

    file: str
    source: str
    table: Mapping[str, Any]

    def text(self, key: str, *, required: bool = False) -> Piece:
        """Return the text of *key*, or of its synonym."""
        if (synonym := _SYNONYMS.get(key)) and (synonym in self.table or key not in self.table):
            if key in self.table:
                raise self._error(synonym, f"this key means the same as {key}; remove one of them")
            key = synonym
        value = self.table.get(key, "")
        if type(value) not in (str, int) or (required and value == ""):
            raise self._error(key, "expected a quoted string" if key in self.table else "this key is required")
        return Piece(str(value), self._line(key))

    def flag(self, key: str) -> bool:
        """Return the Boolean value of *key*, which defaults to false."""
        value = str(self.table.get(key, False)).lower()
        if value not in ("true", "false"):
            raise self._error(key, "expected true or false")
        return value == "true"

    def texts(self, key: str) -> tuple[str, ...]:
        """Return the list of texts of *key*."""
        value = self.table.get(key, [])
        if not isinstance(value, list) or not all(isinstance(item, str) and item for item in value):
            raise self._error(key, "expected a list of quoted strings")
        return tuple(value)

    def pieces(self, key: str) -> tuple[Piece, ...]:
        """Return the list of templates of *key*."""
        return tuple(Piece(text, self._line(key)) for text in self.texts(key))

    def parameters(self) -> Iterator[Parameter]:
        """Yield the parameters, in the order of the file."""
        tables = self._named("parameters")
        for name in tables.table:
            table = tables._subtable(name)
            table._reject_unknown_keys("is", "about", "from", "default", "rehearse")
            kind = table.text("is").text or ParameterKind.TEXT
            if kind not in set(ParameterKind):
                raise tables._error(name, f"unknown parameter type {kind}{suggestion(kind, tuple(ParameterKind))}")
            about, codes = table.text("about", required=True).text, table.texts("from")
            yield Parameter(name, ParameterKind(kind), about, codes, table.text("default"), table.text("rehearse"))

    def values(self) -> Iterator[tuple[str, Piece]]:
        """Yield the name and the expression of each named value, in the order of the file."""
        values = self._named("values")
        for name, expression in values.table.items():
            if not (isinstance(expression, str) and expression.strip()):
                raise values._error(name, "expected an expression in a quoted string")
            yield name, Piece(" ".join(expression.strip().splitlines()), values._line(name))

    def _named(self, key: str) -> FrontMatter:
        table = self._subtable(key)
        for name in (name for name in table.table if not _NAME.fullmatch(name)):
            raise table._error(name, "a name may contain only lowercase letters, digits and _")
        return table

    def _line(self, key: str) -> int:
        match = re.search(rf"(^ *|[.{{,] *){re.escape(key)} *[=\]:]", self.source, re.MULTILINE)
        return self.source.count("\n", 0, match.end()) + 1 if match else 1

    def _error(self, key: str, problem: str) -> RunbookError:
        return RunbookError(self.file, self._line(key), f"{key}: {problem}")

    def _reject_unknown_keys(self, *known: str) -> None:
        for key in sorted(self.table.keys() - set(known)):
            raise self._error(key, f"unknown key{suggestion(key, known)}")

    def _subtable(self, key: str) -> FrontMatter:
        if not isinstance(value := self.table.get(key, {}), dict):
            raise self._error(key, "expected a table")
        return replace(self, table=value)


def parse_front_matter(text: str, file: str) -> FrontMatter:
    """Parse the front matter at the start of *text*. Raise RunbookError if it is missing or invalid."""
    match = _FRONT_MATTER.match(text)
    if match is None:
        message = "a runbook must start with front matter: TOML between two lines of +++, or YAML between two of ---"
        raise RunbookError(file, 1, message)
    content = "\n" * text.count("\n", 0, match.start(2)) + match[2]
    if match[1] == "+++":
        table = _toml(file, content)
    else:
        # No included runbook has YAML, so most commands need not import PyYAML.
        from pvefleet.features.runbooks.yaml_front_matter import parse_yaml

        table = parse_yaml(file, content)
    front = FrontMatter(file, text[: match.end()], table)
    front._reject_unknown_keys(*_KEYS)
    return front


def suggestion(word: str, known: tuple[str, ...]) -> str:
    """Return the end of an error message about the unknown *word*."""
    return "; " + (suggest_similar(word.lower(), known) or f"expected one of {', '.join(known)}")


def _toml(file: str, content: str) -> dict[str, Any]:
    if key := overlong_key(content):
        raise RunbookError(file, content.count("\n", 0, key.start()) + 1, "this key has too many parts")
    try:
        return tomllib.loads(content)
    except (ValueError, RecursionError) as error:
        line = re.search(r" \(at line (\d+)", str(error))
        reason = str(error).partition(" (at ")[0]
        raise RunbookError(
            file, int(line[1]) if line else 1, f"the front matter is not valid TOML: {reason}"
        ) from error
