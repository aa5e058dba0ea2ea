"""Decorators that compute an answer once per poll, however many lanes need it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar

from pvefleet.facts.cluster_facts import AnyFacts, ClusterFacts
from pvefleet.facts.demand import ask, with_asked
from pvefleet.facts.section import Reads

P = ParamSpec("P")
T = TypeVar("T")


def cached_per_facts(compute: Callable[Concatenate[AnyFacts, P], T]) -> Callable[Concatenate[AnyFacts, P], T]:
    """Cache the function's results for the most recent facts. Further arguments must be hashable."""
    last: tuple[ClusterFacts | None, dict[object, tuple[T, Reads]]] = (None, {})

    def cached(facts: AnyFacts, /, *arguments: P.args, **keywords: P.kwargs) -> T:
        nonlocal last
        known, results = last
        # Compare by identity: comparing two sets of facts by value costs more than recomputing the result.
        if known is not facts:
            known, results = last = facts, {}
        return _from_cache(results, (arguments, *keywords.items()), lambda: compute(facts, *arguments, **keywords))

    return cached


class cached_answer(Generic[T]):  # noqa: N801
    """A cached property of the model. With ``functools.cached_property``, only its first user would ask anything."""

    def __init__(self, compute: Callable[[Any], T]) -> None:
        self._compute, self.__doc__ = compute, compute.__doc__

    def __get__(self, owner: object, _type: type | None = None) -> T:
        results: dict[object, tuple[T, Reads]] = vars(owner).setdefault("_answers", {})
        return _from_cache(results, self, lambda: self._compute(owner))


def _from_cache(results: dict[Any, tuple[T, Reads]], key: object, compute: Callable[[], T]) -> T:
    if key not in results:
        results[key] = with_asked(compute)
    result, asked = results[key]
    ask(*asked)
    return result
