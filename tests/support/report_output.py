"""Print reports as pvefleet does, and select parts of the output."""

from __future__ import annotations

from typing import Any

from pvefleet.cli.registry import view_of
from pvefleet.cli.views.output import Output
from pvefleet.cli.views.present import present as printed


def without_next_line(text: str) -> str:
    """Return the output without its ``next:`` line. That line repeats the command of a fix, and is never wrapped."""
    return text.partition("\nnext: ")[0]


def lines_that_must_fit(text: str) -> list[str]:
    """Return the lines that have to fit the terminal."""
    return without_next_line(text).splitlines()


def present(report: Any, *, as_json: bool = False, **options: Any) -> None:
    printed(report, view_of, output=Output.JSON if as_json else Output.TABLES, **options)
