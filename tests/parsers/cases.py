"""Access to the parser fixtures, which are named ``tests/fixtures/SOURCE/PARSER--CASE.SUFFIX``.

A valid input is an ``.out`` file with its expected result (``.json``) and its command (``.cmd``). An invalid input is a
``.bad`` file with its expected error (``.why``).

SOURCE is ``pve-9.2`` or ``pve-8.4`` for the output of real Proxmox VE commands, ``apt-2.6`` for Debian's apt,
``corosync-3.1.9`` for real daemons in the lab, and ``made`` for text written from descriptions of other versions.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from types import ModuleType

import parsers

FIXTURES = Path(__file__).parents[1] / "fixtures"


@dataclass(frozen=True)
class Case:
    """One fixture file."""

    path: Path

    @property
    def parser(self) -> str:
        return self.path.name.split("--")[0]

    @property
    def module(self) -> ModuleType:
        return parsers.get(self.parser)

    @property
    def text(self) -> str:
        return self.path.read_bytes().decode()

    def sibling_file(self, suffix: str) -> Path:
        return self.path.with_name(self.path.name.removesuffix(self.path.suffix) + suffix)

    def __str__(self) -> str:
        return f"{self.path.parent.name}/{self.path.name}"


def valid_cases(parser: str | None = None) -> list[Case]:
    """Return the fixtures with valid input for *parser*, or for all parsers if none is given."""
    return [case for case in map(Case, sorted(FIXTURES.glob("*/*.out"))) if parser in (None, case.parser)]


def invalid_cases() -> list[Case]:
    """Return the fixtures with input that their parser must reject."""
    return [Case(path) for path in sorted(FIXTURES.glob("*/*.bad"))]
