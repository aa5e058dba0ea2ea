"""Render runbook templates in Jinja's sandbox. Cluster values are quoted in commands and escaped in prose."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cache, partial
from typing import Any

from jinja2 import StrictUndefined, TemplateError, TemplateSyntaxError

from pvefleet.core.formatting import one_line
from pvefleet.features.runbooks import shell_quoting, template_limits
from pvefleet.features.runbooks.runbook import Piece, RunbookError
from pvefleet.features.runbooks.template_limits import Budget, LimitedEnvironment, charge, charged_to
from pvefleet.features.runbooks.values import NodeValue

_MARKUP = re.compile(r"[\\`*<>\[\]&|]|(?<!\w)_|_(?!\w)")


def _as_strings(value: Any, name: Callable[[Any], str] = str) -> list[str]:
    """Return a value as a list of strings. Unprintable characters become spaces, so no string can start a new line."""
    several = isinstance(value, Iterable) and not isinstance(value, str)
    return [one_line(shell_quoting.strip_marks(name(item))) for item in (value if several else [value])]


def _pve_name(value: Any) -> str:
    return value.pve if isinstance(value, NodeValue) else str(value)


def escape_markdown(value: str) -> str:
    """Escape *value* so that Markdown renders it literally."""
    return _MARKUP.sub(r"\\\g<0>", value)


_FORMS: Mapping[str, Callable[[Any], str]] = {
    "plain": lambda value: ", ".join(_as_strings(value)),
    "output": lambda value: " ".join(_as_strings(value, _pve_name)),
    "prose": lambda value: escape_markdown(", ".join(_as_strings(value))),
    "pvefleet": lambda value: shell_quoting.quote_and_mark(_as_strings(value)),
    "native": lambda value: shell_quoting.quote_and_mark(_as_strings(value, _pve_name)),
}
_COMMAND_FORMS = ("pvefleet", "native")


@cache
def _environment(form: str) -> LimitedEnvironment:
    return LimitedEnvironment(
        undefined=StrictUndefined,
        finalize=partial(_finalize, form),
        trim_blocks=True,
        lstrip_blocks=True,
        # The shell has ${#name}.
        comment_start_string="{##",
        comment_end_string="##}",
    )


def _finalize(form: str, value: Any) -> str:
    if value is None:
        raise TemplateError("a value in the template is none")
    text = _FORMS[form](template_limits.charged(value))
    charge(len(text), operations=0)
    return text


@cache
def _template(form: str, text: str) -> Any:
    return _environment(form).from_string(text)


@cache
def _expression(text: str) -> Any:
    return _environment("plain").compile_expression(text, undefined_to_none=False)


def lines_with_quoted_values(piece: Piece) -> list[int]:
    """Return the lines of the file at which a command template has a value inside quotes, in any of its branches."""
    lines: dict[int, str] = {}
    try:
        for first, kind, text in _environment("native").lex(piece.text):
            if kind in ("data", "variable_begin"):
                parts = text.split("\n") if kind == "data" else [shell_quoting.quote_and_mark([""])]
                for line, part in enumerate(parts, piece.line + first - 1):
                    lines[line] = lines.get(line, "") + part
    except TemplateSyntaxError:
        return []  # Rendering the template reports the error.
    return [line for line, text in lines.items() if shell_quoting.has_quoted_value(text)]


@dataclass(frozen=True, slots=True)
class Templates:
    """Renders the templates of one runbook file. Every failure is raised as a RunbookError with the line number."""

    file: str
    values: Mapping[str, Any]
    budget: Budget = field(default_factory=Budget)
    """Shared by all pieces of the runbook, so that ``each`` cannot multiply the limit."""

    def __post_init__(self) -> None:
        if not self.budget.limit:
            self.budget.allow_for(nodes=len(self.values["nodes"]), guests=len(self.values["guests"]))

    def with_values(self, values: Mapping[str, Any]) -> Templates:
        """Return a copy with additional *values*, which shares the budget."""
        return Templates(self.file, {**self.values, **values}, self.budget)

    def text(self, piece: Piece, form: str = "prose") -> str:
        """Render a template. *form* is ``prose``, ``plain``, ``pvefleet``, ``native`` or ``output`` (of a command)."""
        with self.errors_at(piece):
            charge(len(piece.text))
            if "{" not in piece.text:
                return piece.text
            text = str(_template(form, piece.text).render(self.values))
            return "\n".join(map(shell_quoting.place_values, text.split("\n"))) if form in _COMMAND_FORMS else text

    def lines(self, piece: Piece, form: str) -> list[str]:
        """Render a template and return its lines, without empty lines and comments."""
        lines = (line.strip() for line in self.text(piece, form).split("\n"))
        return [line for line in lines if line and not line.startswith("#")]

    def value(self, piece: Piece) -> Any:
        """Evaluate an expression. An undefined name raises an error as soon as its value is used."""
        with self.errors_at(piece):
            charge(len(piece.text))
            return _expression(piece.text)(self.values)

    @contextmanager
    def errors_at(self, piece: Piece) -> Iterator[None]:
        """Report any failure inside the block as a RunbookError at the line of *piece*."""
        file = piece.file or self.file
        try:
            with charged_to(self.budget):
                yield
        except TemplateSyntaxError as error:
            raise RunbookError(file, piece.line + error.lineno - 1, str(error.message)) from error
        except (RecursionError, SyntaxError, MemoryError) as error:
            # Python's compiler raises the last two for code that is nested too deeply.
            raise RunbookError(file, piece.line, "the template is nested too deeply, or calls itself") from error
        except (
            TemplateError,
            AssertionError,
            ArithmeticError,
            AttributeError,
            LookupError,
            TypeError,
            ValueError,
        ) as error:
            raise RunbookError(file, piece.line, str(error)) from error
