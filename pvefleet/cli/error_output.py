"""Report an expected error without loading the terminal libraries in advance."""

from __future__ import annotations

import os

from invoke import Exit

from pvefleet.core.errors import PvefleetError


def report_error(error: PvefleetError) -> None:
    """Print the message and hint of *error* on standard error."""
    try:
        from pvefleet.cli.views.console import print_error

        print_error(error.message, error.advice)
    except (OSError, ImportError):
        # Without a free file descriptor, no further module can be loaded.
        lines = [f"error: {error.message}", *([f"  hint: {error.hint}"] if error.hint else [])]
        for line in lines:
            os.write(2, "".join(filter(str.isprintable, line)).encode() + b"\n")


def exit_after_error(error: PvefleetError, code: int | None = None) -> Exit:
    """Report *error*, and return the exception that ends the program, by default with the error's exit code."""
    report_error(error)
    return Exit(code=int(error.exit_code if code is None else code))
