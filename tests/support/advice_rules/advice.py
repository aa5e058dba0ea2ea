"""One piece of advice that a test has produced."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from pvefleet.core.advice import Fix


@dataclass(frozen=True, slots=True)
class Advice:
    """The steps of a finding, an error or a report.

    Attributes:
        origin: the code of a finding, the class name of an error, or the procedure of a plan or run.
        steps: the advised steps, in order.
        source: the Finding, PvefleetError, PlanReport, RunReport or RunNoteReport itself.
    """

    origin: str
    steps: Fix
    source: Any = field(default=None, compare=False, repr=False)
