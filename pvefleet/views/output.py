"""The output formats of a report."""

from __future__ import annotations

from enum import StrEnum


class Output(StrEnum):
    """The values of ``-o``. TABLES is the default."""

    TABLES = "tables"
    JSON = "json"
    WIDE = "wide"
    """Tables with all columns, however wide the terminal is."""
    HTML = "html"
    """One self-contained page."""
    NAME = "name"
    """Only the names, one per line, for use in shell loops."""
