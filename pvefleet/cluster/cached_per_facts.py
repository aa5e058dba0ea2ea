"""A decorator that computes a value once per ``ClusterFacts``, however many lanes need it."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from pvefleet.facts.cluster_facts import ClusterFacts

T = TypeVar("T")


def cached_per_facts(compute: Callable[[ClusterFacts], T]) -> Callable[[ClusterFacts], T]:
    """Cache the function's result for the most recent facts. Hundreds of checks may share one poll."""
    last: list[tuple[ClusterFacts, T]] = []

    def remembered(facts: ClusterFacts) -> T:
        # Compare by identity: comparing two sets of facts by value costs more than recomputing the result.
        if not last or last[0][0] is not facts:
            last[:] = [(facts, compute(facts))]
        return last[0][1]

    return remembered
