"""The section with a node's items and their changes."""

from __future__ import annotations

import shlex

from parsers.errors import ParseError
from pvefleet.core.node_runtime.programs import python_program
from pvefleet.facts.changes.document import NodeChanges, decode
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source

PROGRAM_MODULE = f"{__package__}.program"


def parse_node_changes(text: str) -> NodeChanges:
    """Parse the output of the node's program."""
    try:
        return decode(text)
    except ValueError as error:
        raise ParseError("changes", f"unexpected document: {error}") from error


def _parse(answers: Answers) -> Seen[NodeChanges]:
    return answers.read("changes", "the configuration of the node", parse_node_changes)


_PROGRAM = python_program(PROGRAM_MODULE, "print_report()")
CHANGES = ParsedSection(
    "changes", (Source("changes", f"exec python3 -I -S -c {shlex.quote(_PROGRAM)}", 15),), _parse, notes_only=True
)
