"""Identify the checks of a procedure by name, for tests that omit one check."""

from __future__ import annotations

from collections.abc import Callable


def check_name(check: Callable[..., object]) -> str:
    """Return the name of a check function, which may be wrapped in ``functools.partial``."""
    return str(getattr(check, "func", check).__name__)
