"""A case runs pvefleet's own shell text and parser on the output of a real program, and states the result."""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from importlib import import_module
from pathlib import Path
from pkgutil import iter_modules
from typing import TypeVar
from unittest.mock import patch

from pvefleet.facts.observation import ProblemKind, Seen
from tests.outputs.inventory import executables
from tests.outputs.replay import Capture, ReplayNode

T = TypeVar("T")
Reader = Callable[[ReplayNode], object]

ROWS, EMPTY, FAILING = "rows", "empty", "failing"
"""The program prints its usual output, has nothing to report, or fails."""


@dataclass(frozen=True)
class Case:
    """The result of a reader, given these outputs.

    Attributes:
        capture_names: the captures to replay, separated by spaces.
        expected: what the reader returns, or the kind of problem if the fact is unknown.
        real: the programs that really run on the test host.
    """

    kind: str
    capture_names: str
    expected: object
    real: tuple[str, ...] = ()

    @property
    def captures(self) -> list[Capture]:
        return [Capture(name) for name in self.capture_names.split()]

    @property
    def subject(self) -> str:
        """The program for which the case counts, which is the first one. The others only let the script finish."""
        return next(iter((*(capture.program for capture in self.captures), *self.real)), "")


rows, empty, failing = (partial(Case, kind) for kind in (ROWS, EMPTY, FAILING))
_CASES: list[tuple[Reader, Case]] = []


def reads(*cases: Case) -> Callable[[Reader], Reader]:
    """Register a function that reads something from a node, with its cases."""

    def register(reader: Reader) -> Reader:
        _CASES.extend((reader, case) for case in cases)
        return reader

    return register


class Unknown(Exception):
    """pvefleet reports a problem instead of a value."""

    def __init__(self, kind: ProblemKind, message: str) -> None:
        super().__init__(message)
        self.kind = kind


def known(seen: Seen[T]) -> T:
    """Return the value of *seen*. Without one, the kind of its problem becomes the result of the reader."""
    if seen.problem:
        raise Unknown(seen.problem.kind, seen.problem.message)
    return seen.value


def run_case(reader: Reader, case: Case, directory: Path) -> tuple[object, ReplayNode]:
    """Return the result of *reader* on a new node in *directory*, and that node."""
    node = ReplayNode(directory, executables(), case.captures, {program.split()[0] for program in case.real})
    with patch.dict(os.environ, PATH=f"{node.programs}:{os.environ['PATH']}"):
        try:
            return reader(node), node
        except Unknown as unknown:
            return unknown.kind, node


def all_cases() -> list[tuple[Reader, Case]]:
    """Return the cases of every module in ``cases``."""
    for module in iter_modules([str(Path(__file__).with_name("cases"))]):
        import_module(f"{__package__}.cases.{module.name}")
    return _CASES
