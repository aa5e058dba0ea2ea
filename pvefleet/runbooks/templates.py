"""Jinja for runbooks, in its sandbox. What the cluster says is put into commands quoted, and into prose as text."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache, partial
from typing import Any

from jinja2 import StrictUndefined, TemplateError, TemplateSyntaxError
from jinja2.sandbox import ImmutableSandboxedEnvironment

from pvefleet.runbooks.runbook import Piece, RunbookError
from pvefleet.runbooks.values import NodeValue

_MARKUP = re.compile(r"[\\`*<>\[\]&|]|(?<!\w)_|_(?!\w)")


def _words(value: Any, name: Callable[[Any], str] = str) -> list[str]:
    """Return a value as words, none of which can begin another line."""
    several = isinstance(value, Iterable) and not isinstance(value, str)
    texts = (name(one) for one in (value if several else [value]))
    return ["".join(sign if sign.isprintable() else " " for sign in text) for text in texts]


def _own_name(value: Any) -> str:
    return value.pve if isinstance(value, NodeValue) else str(value)


def as_text(value: str) -> str:
    """Return Markdown that reads as *value*."""
    return _MARKUP.sub(r"\\\g<0>", value)


_FORMS: Mapping[str, Callable[[Any], str]] = {
    "plain": lambda value: ", ".join(_words(value)),
    "prose": lambda value: as_text(", ".join(_words(value))),
    "ours": lambda value: shlex.join(_words(value)),
    "native": lambda value: shlex.join(_words(value, _own_name)),
}


@cache
def _environment(form: str) -> ImmutableSandboxedEnvironment:
    return ImmutableSandboxedEnvironment(
        undefined=StrictUndefined,
        finalize=partial(_finished, form),
        trim_blocks=True,
        lstrip_blocks=True,
        # The shell has ${#name}.
        comment_start_string="{##",
        comment_end_string="##}",
    )


def _finished(form: str, value: Any) -> str:
    if value is None:
        raise TemplateError("a value that it names is none")
    return _FORMS[form](value)


@cache
def _template(form: str, text: str) -> Any:
    return _environment(form).from_string(text)


@cache
def _expression(text: str) -> Any:
    return _environment("plain").compile_expression(text, undefined_to_none=False)


@dataclass(frozen=True, slots=True)
class Templates:
    """Fills the pieces of one file in; whatever goes wrong is a RunbookError with the line."""

    file: str
    values: Mapping[str, Any]

    def plus(self, values: Mapping[str, Any]) -> Templates:
        """Return the same with more values."""
        return Templates(self.file, {**self.values, **values})

    def text(self, piece: Piece, form: str = "prose") -> str:
        """Return a template filled in; *form* is ``prose``, ``plain``, ``ours`` or ``native``."""
        if "{" not in piece.text:
            return piece.text
        with self.at(piece):
            return str(_template(form, piece.text).render(self.values))

    def lines(self, piece: Piece, form: str) -> list[str]:
        """Return its lines, without those that are empty or a comment."""
        lines = (line.strip() for line in self.text(piece, form).split("\n"))
        return [line for line in lines if line and not line.startswith("#")]

    def value(self, piece: Piece) -> Any:
        """Return what an expression comes to. A name that there is not fails as soon as it is used."""
        with self.at(piece):
            return _expression(piece.text)(self.values)

    @contextmanager
    def at(self, piece: Piece) -> Iterator[None]:
        """Tell what fails inside as a mistake at that place of the file."""
        try:
            yield
        except TemplateSyntaxError as error:
            raise RunbookError(self.file, piece.line + error.lineno - 1, str(error.message)) from error
        except (TemplateError, ArithmeticError, AttributeError, LookupError, TypeError, ValueError) as error:
            raise RunbookError(self.file, piece.line, str(error)) from error
