"""The section with a node's items and their changes."""

from __future__ import annotations

import shlex

from parsers.errors import ParseError
from pvefleet.core.node_runtime.programs import python_program
from pvefleet.facts.changes.document import NodeChanges, decode
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source

PROGRAM_MODULE = f"{__package__}.program"


def parse_node_changes(text: str) -> NodeChanges:
    """Parse the output of the node's program."""
    try:
        return decode(text)
    except ValueError as error:
        raise ParseError("changes", f"unexpected document: {error}") from error


_PROGRAM = python_program(PROGRAM_MODULE, "print_report()")
CHANGES = section_of(
    Source("changes", f"exec python3 -I -S -c {shlex.quote(_PROGRAM)}", 15),
    "the configuration of the node",
    parse_node_changes,
    notes_only=True,
)
