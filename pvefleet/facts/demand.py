"""Record what code asks of the nodes, so that a poll can read just that.

Every access to a section calls :func:`ask`. That has no effect, except while :func:`asked_by` runs a function.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import TypeVar

from pvefleet.facts.section import Readable, Reads

T = TypeVar("T")

_asked: ContextVar[set[Readable] | None] = ContextVar("asked", default=None)


def ask(*items: Readable) -> None:
    """Note that the running code needs *items*, whether or not the poll has read them."""
    if (asked := _asked.get()) is not None:
        asked.update(items)


@contextmanager
def recording() -> Iterator[set[Readable]]:
    """Yield the set that collects what the block asks. An enclosing recording does not see that."""
    asked: set[Readable] = set()
    token = _asked.set(asked)
    try:
        yield asked
    finally:
        _asked.reset(token)


def asked_by(question: Callable[[T], object], facts: T) -> Reads:
    """Return what the pure function *question* asks of *facts*.

    The result and any error are dropped: *facts* may lack what the function needs, and its caller runs it again.
    """
    with recording() as asked, suppress(Exception):
        question(facts)
    return frozenset(asked)


def with_asked(compute: Callable[[], T]) -> tuple[T, Reads]:
    """Return the result of *compute* and what it has asked. A cache must ask that again whenever it is used."""
    asked: set[Readable] = set()
    try:
        with recording() as asked:
            return compute(), frozenset(asked)
    finally:
        ask(*asked)


@contextmanager
def if_polled() -> Iterator[None]:
    """Let a block or a function use what the poll has read anyway, without asking for it. Not for a generator."""
    with recording():
        yield
