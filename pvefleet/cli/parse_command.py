"""``parse``: make the parsers available to scripts."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, ClassVar

import parsers
from parsers.errors import ParseError
from pvefleet.cli.views.prompt import read_piped
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import ExitCode, NotUnderstood, UsageError
from pvefleet.core.formatting import suggest_similar
from pvefleet.core.task_call import TaskCall

MAX_INPUT = 20_000_000


@dataclass(frozen=True, slots=True)
class Parsed:
    """A parser's result in jc's format. The JSON document consists only of *value*."""

    listed: ClassVar[str] = "value"

    value: Any
    exit_code: ExitCode = ExitCode.OK


def parse_stdin(name: str) -> Parsed:
    """Parse standard input with the parser called *name*."""
    if name not in parsers.names():
        hint = suggest_similar(name, parsers.names()) or f"available parsers: {', '.join(parsers.names())}"
        raise UsageError(f"unknown parser {name!r}", hint=hint)
    text = read_piped(MAX_INPUT)
    if text is None:
        raise UsageError(
            "parse reads its text from standard input",
            hint=pvefleet_step("", TaskCall("parse", name, "<FILE"), condition="for example"),
        )
    try:
        return Parsed(parsers.get(name).parse(text, quiet=True))
    except ParseError as error:
        raise NotUnderstood(str(error)) from error
