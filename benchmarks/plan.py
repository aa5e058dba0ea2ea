"""The settings of a benchmark run: lab sizes, repetitions, time limits and progress reporting."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass

_FULL_SECONDS, _QUICK_SECONDS = 9000.0, 3000.0
"""No further lab or repetition starts after this time."""


@dataclass(frozen=True, slots=True)
class Plan:
    """The settings of a benchmark run.

    Attributes:
        sizes: the lab sizes in nodes, by priority. The last ones are skipped if time runs out.
        rounds: the number of repetitions of each measurement.
        share: the seconds after which a comparison starts no further round.
        end: the deadline of the run, on the monotonic clock.
        report: receives one progress line for each step.
    """

    sizes: tuple[int, ...]
    rounds: int
    share: float
    end: float
    report: Callable[[str], None]

    @property
    def budget(self) -> float:
        """The seconds that are available to a comparison that starts now."""
        return max(0.0, min(self.share, self.end - time.monotonic()))


def thorough(report: Callable[[str], None]) -> Plan:
    """Return the settings of a full run, whose results are saved."""
    return Plan((3, 4, 5, 32, 16), 5, 120.0, time.monotonic() + _FULL_SECONDS, report)


def quick(report: Callable[[str], None]) -> Plan:
    """Return the settings of a quick run, which has fewer rounds and only the smallest lab."""
    return Plan((3,), 2, 15.0, time.monotonic() + _QUICK_SECONDS, report)
