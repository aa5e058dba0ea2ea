"""``parse``: the parsers, for scripts."""

from __future__ import annotations

from dataclasses import dataclass
from difflib import get_close_matches
from typing import Any, ClassVar

import parsers
from parsers.errors import ParseError
from pvefleet.core.errors import ExitCode, NotUnderstood, UsageError
from pvefleet.core.program import PROGRAM
from pvefleet.views.prompt import read_piped

MAX_INPUT = 20_000_000


@dataclass(frozen=True, slots=True)
class Parsed:
    """What a parser makes of a text, in the shape of jc: the document is that and nothing else."""

    listed: ClassVar[str] = "value"

    value: Any
    exit_code: ExitCode = ExitCode.OK


def parsed(name: str) -> Parsed:
    """Return what the parser of that name reads in the standard input."""
    if name not in parsers.names():
        near = get_close_matches(name, parsers.names(), 1)
        hint = f"did you mean {near[0]}?" if near else f"available parsers: {', '.join(parsers.names())}"
        raise UsageError(f"unknown parser {name!r}", hint=hint)
    text = read_piped(MAX_INPUT)
    if text is None:
        raise UsageError("parse reads its text from standard input", hint=f"for example: {PROGRAM} parse {name} <FILE")
    try:
        return Parsed(parsers.get(name).parse(text, quiet=True))
    except ParseError as error:
        raise NotUnderstood(str(error)) from error
