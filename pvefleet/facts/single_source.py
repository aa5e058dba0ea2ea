"""The declaration of a section that has a single source, as most sections do."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Source

T = TypeVar("T")


def section_of(
    source: Source, label: str, parser: Callable[[str], T], *, name: str = "", notes_only: bool = False
) -> ParsedSection[Seen[T]]:
    """Return the section, by default under the name of *source*. *label* is the command or file for messages."""
    return ParsedSection(
        name or source.name, (source,), lambda answers: answers.read(source.name, label, parser), notes_only=notes_only
    )
