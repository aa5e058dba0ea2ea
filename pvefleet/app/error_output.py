"""Report an expected error without loading the terminal libraries in advance."""

from __future__ import annotations

from pvefleet.core.errors import PvefleetError


def report_error(error: PvefleetError) -> None:
    """Print the message and hint of *error* on standard error."""
    from pvefleet.views.console import print_error

    print_error(error.message, error.hint)
