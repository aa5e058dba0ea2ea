"""The definition of a test case for one kind of finding."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from pvefleet.core.finding import Finding
from tests.support.in_memory.world import World

Fault = Callable[[Any], object]


@dataclass(frozen=True)
class Case:
    """How to produce one kind of finding.

    Attributes:
        code: the finding's code.
        report: returns the findings of the report or plan that can contain the finding.
        build: returns a cluster without the finding.
        fault: changes that cluster so that the finding appears.
    """

    code: str
    report: Callable[[Any], Sequence[Finding]]
    build: Callable[[], World]
    fault: Fault
