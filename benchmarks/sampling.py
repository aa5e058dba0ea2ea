"""Run the compared commands alternately, so that a load peak on the workstation affects all of them equally."""

from __future__ import annotations

import statistics
import time
from collections.abc import Mapping
from dataclasses import dataclass

from benchmarks.commands import BenchError, Command, TimedResult, run

_TIMEOUT = 90.0
"""The seconds after which one run of a command is killed."""
_LONG_RUN_SECONDS = 5.0
"""A command that takes longer than this needs no warm-up run, and three runs of it are enough."""
_MAX_LONG_RUNS = 3


@dataclass(frozen=True, slots=True)
class Sample:
    """The results of repeated runs of one case.

    Attributes:
        values: one value per run, in chronological order. Empty if the case could not run.
        failure: the reason why the case could not run.
        peak_mib: the highest peak memory of any run.
    """

    values: tuple[float, ...]
    failure: str = ""
    peak_mib: float = 0.0

    @property
    def median(self) -> float:
        """The median of the values."""
        return statistics.median(self.values)

    @property
    def low(self) -> float:
        """The lowest value."""
        return min(self.values)

    @property
    def high(self) -> float:
        """The highest value."""
        return max(self.values)


def run_alternately(commands: Mapping[str, Command], *, rounds: int, budget: float) -> dict[str, Sample]:
    """Run every command once to warm up, then *rounds* times alternately. Run a slow command at most three times.

    Args:
        commands: the commands, by name.
        rounds: the number of measured rounds.
        budget: the seconds after which no further round starts. At least one round always runs.

    Returns:
        The wall-clock seconds of each command. A command that fails is skipped in the remaining rounds.
    """
    runs: dict[str, list[TimedResult]] = {}
    failures: dict[str, str] = {}
    deadline = time.monotonic() + budget
    for number in range(rounds + 1):
        if number > 1 and time.monotonic() > deadline:
            break
        for name, command in commands.items():
            earlier_runs = runs.get(name, [])
            if name in failures or (
                len(earlier_runs) >= _MAX_LONG_RUNS and earlier_runs[0].seconds > _LONG_RUN_SECONDS
            ):
                continue
            try:
                result = run(command, seconds=_TIMEOUT)
            except BenchError as error:
                failures[name] = str(error)
                continue
            if number or result.seconds > _LONG_RUN_SECONDS:
                runs.setdefault(name, []).append(result)
    return {name: _sample(runs.get(name, []), failures.get(name, "")) for name in commands}


def _sample(runs: list[TimedResult], failure: str) -> Sample:
    if failure:
        return Sample((), failure)
    return Sample(tuple(result.seconds for result in runs), peak_mib=max(result.peak_mib for result in runs))
