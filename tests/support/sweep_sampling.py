"""Select the sample of kill points for a sweep, and count the killed processes for the test summary."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from random import Random

SWEPT: Counter[str] = Counter()
"""The number of kill points from which each procedure was resumed in memory, for the summary."""
KILLED: Counter[str] = Counter()
"""The number of processes that were killed on a lab, by command, for the summary."""

SAMPLE = 2


@dataclass
class Sampling:
    """The settings for the current test.

    Attributes:
        complete: ``--every-moment`` was given.
        seed: the run's seed and the test's ID, or None if the test is not marked as a sweep.
    """

    complete: bool = False
    seed: str | None = ""

    def random(self) -> Random:
        assert self.seed is not None, "add @pytest.mark.sweep, or make test-all never runs this sweep completely"
        return Random(self.seed)


SAMPLING = Sampling()


def sample_kill_points(count: int, sample: int = SAMPLE, *, anchored: bool = False) -> Sequence[int]:
    """Divide *count* kill points into *sample* ranges, and return a seeded random kill point from each range.

    A complete sweep returns all kill points. *anchored* adds the middle of each range, for a test which asserts that
    some kill point leads to a certain state.
    """
    random = SAMPLING.random()
    if SAMPLING.complete or count <= sample:
        return range(count)
    selected = {random.randrange(count * part // sample, count * (part + 1) // sample) for part in range(sample)}
    if anchored:
        selected |= {count * (2 * part + 1) // (2 * sample) for part in range(sample)}
    return sorted(selected)
