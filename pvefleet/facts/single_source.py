"""The declaration of a section that has a single source, as most sections do."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection, PollAnswers
from pvefleet.facts.sources import Source

T = TypeVar("T")


def section_of(
    source: Source,
    label: str,
    parser: Callable[[str], T],
    *,
    name: str = "",
    notes_only: bool = False,
    is_shared: bool = False,
    is_deferred: bool = False,
) -> ParsedSection[Seen[T]]:
    """Return the section, by default under the name of *source*. *label* is the command or file for messages.

    *is_shared* says that most nodes give the same answer, which is then parsed only once.
    """

    def parse(answers: PollAnswers) -> Seen[T]:
        return answers.read(source.name, label, answers.alike.cached(parser) if is_shared else parser)

    return ParsedSection(name or source.name, (source,), parse, notes_only=notes_only, is_deferred=is_deferred)
