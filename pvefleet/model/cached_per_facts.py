"""A decorator that computes a value once per ``ClusterFacts``, however many lanes need it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Concatenate, ParamSpec, TypeVar

from pvefleet.facts.cluster_facts import AnyFacts, ClusterFacts

P = ParamSpec("P")
T = TypeVar("T")


def cached_per_facts(compute: Callable[Concatenate[AnyFacts, P], T]) -> Callable[Concatenate[AnyFacts, P], T]:
    """Cache the function's results for the most recent facts. Further arguments must be hashable."""
    last: tuple[ClusterFacts | None, dict[object, T]] = (None, {})

    def cached(facts: AnyFacts, /, *arguments: P.args, **keywords: P.kwargs) -> T:
        nonlocal last
        known, results = last
        # Compare by identity: comparing two sets of facts by value costs more than recomputing the result.
        if known is not facts:
            known, results = last = facts, {}
        if (key := (arguments, *keywords.items())) not in results:
            results[key] = compute(facts, *arguments, **keywords)
        return results[key]

    return cached
