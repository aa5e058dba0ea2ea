"""The forms in which a report can be printed."""

from __future__ import annotations

from enum import StrEnum


class Output(StrEnum):
    """What ``-o`` takes; TABLES is what is printed without it."""

    TABLES = "tables"
    JSON = "json"
    WIDE = "wide"
    """Tables with all columns, however wide the terminal is."""
    HTML = "html"
    """One page that needs nothing else."""
    NAME = "name"
    """The names alone, one a line: for a loop in a shell."""
