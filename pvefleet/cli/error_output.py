"""Report an expected error without loading the terminal libraries in advance."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Sequence
from contextlib import suppress

from invoke import Exit

from pvefleet.core.errors import ExitCode, PvefleetError, Undelivered


def report_error(error: PvefleetError, code: int | None = None) -> None:
    """Print the message and hint of *error* on standard error. With ``--json``, also print a line of JSON."""
    try:
        from pvefleet.cli.views.console import print_error

        if _asks_for_json(sys.argv) and not isinstance(error, Undelivered):
            _print_json(error, ExitCode(error.exit_code if code is None else code))
        print_error(error.message, error.advice)
    except (OSError, ImportError):
        # Without a free file descriptor, no further module can be loaded.
        lines = [f"error: {error.message}", *([f"  hint: {error.hint}"] if error.hint else [])]
        for line in lines:
            os.write(2, "".join(filter(str.isprintable, line)).encode() + b"\n")


def _asks_for_json(argv: Sequence[str]) -> bool:
    """Search the tokens, because the command line may be one that cannot be parsed."""
    line = " ".join(token.replace(" ", "_") for token in argv).partition(" -- ")[0]
    return re.search(r" (--json|(-o ?|--output[ =])json)( |$)", line) is not None


def _print_json(error: PvefleetError, code: ExitCode) -> None:
    from pvefleet.cli.registry import view_of
    from pvefleet.cli.views.error_report import ErrorReport
    from pvefleet.cli.views.output import Output
    from pvefleet.cli.views.present import present

    with suppress(Undelivered):
        present(
            ErrorReport(error.message, error.advice, error.findings, code), view_of, output=Output.JSON, one_line=True
        )


def exit_after_error(error: PvefleetError, code: int | None = None) -> Exit:
    """Report *error*, and return the exception that ends the program, by default with the error's exit code."""
    report_error(error, code)
    return Exit(code=int(error.exit_code if code is None else code))
