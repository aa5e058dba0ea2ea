"""Choose the next tests of a soak, by how long each test has waited. No I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random

BATCH_SECONDS = 600.0
"""A batch is one pytest process, whose tests share their labs."""
Case = tuple[str, str]
"""A suite and a test ID."""


def waiting_order(tests: Mapping[str, Sequence[str]], last_run: Mapping[Case, float], seed: str) -> list[Case]:
    """Return all cases, the longest waiting first. Files of cases that have never run are shuffled."""

    def rank(case: Case) -> tuple[float, float]:
        suite, test = case
        return last_run.get(case, 0.0), Random(f"{seed} {suite} {test.partition('::')[0]}").random()

    return sorted(((suite, test) for suite in tests for test in tests[suite]), key=rank)


def next_batch(waiting: Sequence[Case], seconds: Mapping[Case, float], limit: float) -> list[Case]:
    """Return the first waiting case, and the following cases of its suite that fit into *limit* seconds with it."""
    first, *others = waiting
    batch, total = [first], seconds[first]
    for case in others:
        if case[0] != first[0]:
            continue
        total += seconds[case]
        if total > limit:
            break
        batch.append(case)
    return batch
