"""The result of reading one source: a value, or the reason why there is none.

``seen.value`` raises :class:`Unread` if there is no value, so an unread source cannot be mistaken for an empty source.
The engine and the reports turn that error into "unknown". Code that can do without the value says so by name, with
``is_read``, ``or_none`` or ``or_else``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, fields, is_dataclass, replace
from enum import StrEnum
from typing import Any, Generic, TypeVar

from pvefleet.core.errors import UnknownResult

T = TypeVar("T")
D = TypeVar("D")

NOT_KEPT = "not included in the saved file"
"""The message for a source that a black box or a backup does not contain."""


class ProblemKind(StrEnum):
    """Why a source gave no value."""

    NOT_READ = "not-read"
    """The node was not reached, or its response ended before this source."""
    TIMED_OUT = "timed-out"
    """The command or file did not respond within its timeout, as with a frozen daemon or a hung mount."""
    ABSENT = "absent"
    """The file or command does not exist on the node."""
    FAILED = "failed"
    """The command ran and reported an error of its own."""
    NOT_UNDERSTOOD = "not-understood"
    """The output could not be parsed; the message has the parser's reason."""
    SKIPPED = "skipped"
    """The source was not run, because something that it depends on did not respond."""


@dataclass(frozen=True, slots=True)
class Problem:
    """Why a source has no value: the kind of problem, and a one-line message from the node or the parser.

    *was_polled* is False if the command did not request the source, or if the node did not respond at all.
    *is_program_missing* tells a command that is not installed from one that reports something else as ``ABSENT``.
    """

    kind: ProblemKind
    message: str
    was_polled: bool = field(default=True, compare=False, repr=False)
    is_program_missing: bool = field(default=False, compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class Seen(Generic[T]):
    """An observation: a value, or the problem that prevented it.

    Attributes:
        source: the command or file that was read.
        or_none: the value, or None if there is none.
    """

    source: str
    or_none: T | None = None
    problem: Problem | None = None

    @classmethod
    def derived(cls, source: str, value: T | None) -> Seen[T]:
        """Return a cluster-wide observation of *source*. *value* is None if no suitable node has supplied it."""
        return cls(source, value) if value is not None else cls(source, problem=Problem(ProblemKind.NOT_READ, ""))

    @classmethod
    def first_read(cls, source: str, observations: Iterable[Seen[T]]) -> Seen[T]:
        """Return the first of *observations* that has a value, as the cluster-wide observation of *source*."""
        return cls.derived(source, next((seen.or_none for seen in observations if seen.is_read), None))

    @property
    def value(self) -> T:
        """The value. Raise :class:`Unread` if there is none."""
        if self.or_none is None:
            raise Unread(self)
        return self.or_none

    @property
    def is_read(self) -> bool:
        """Whether there is a value."""
        return self.or_none is not None

    def or_else(self, fallback: D) -> T | D:
        """Return the value, or *fallback*. This is for views, and for decisions that are safe without the source."""
        return fallback if self.or_none is None else self.or_none

    def map(self, derive: Callable[[T], D]) -> Seen[D]:
        """Return what *derive* makes of the value. Without a value, the result has the same problem."""
        return Seen(self.source, None if self.or_none is None else derive(self.or_none), self.problem)

    def with_value(self, value: T) -> Seen[T]:
        """Return the observation of the same source with another value."""
        return replace(self, or_none=value)

    @property
    def kind(self) -> ProblemKind | None:
        """The kind of problem, or None if a value was read."""
        return self.problem.kind if self.problem else None

    @property
    def was_polled(self) -> bool:
        """Whether the command has requested the source and the node has responded, even if with an error."""
        return self.problem is None or self.problem.was_polled


def polled(*observations: Seen[Any]) -> list[Seen[Any]]:
    """Return those of *observations* that were polled. A report names only their problems."""
    return [seen for seen in observations if seen.was_polled]


class Unread(UnknownResult):
    """Code has asked for the value of the observation *seen*, which has none. The result of that code is unknown."""

    def __init__(self, seen: Seen[Any]) -> None:
        super().__init__(describe_unread(seen))
        self.seen = seen


def describe_unread(seen: Seen[Any], node: str = "") -> str:
    """Return a clause that says which source is unread, on which *node* if that is known, and why."""
    where = f" on {node}" if node else ""
    if seen.kind is ProblemKind.TIMED_OUT:
        return f"{seen.source}{where} could not be read: timed out"
    why = f": {seen.problem.message}" if seen.problem and seen.problem.message else ""
    return f"{seen.source}{where} could not be read{why}"


class Composite:
    """Base class of a record that keeps some of its observations outside its dataclass fields."""

    __slots__ = ()

    def parts(self) -> Iterator[object]:
        """Yield the values that the record consists of."""
        raise NotImplementedError

    def part(self, name: str) -> object:
        """Return the part with which a path for :func:`observations_at` starts, or None if it was not read."""
        raise NotImplementedError


def observations_in(record: object) -> Iterator[Seen[Any]]:
    """Yield *record* if it is an observation, and otherwise every observation in its fields, recursively."""
    if isinstance(record, Seen):
        yield record
    elif isinstance(record, Composite):
        for part in record.parts():
            yield from observations_in(part)
    elif is_dataclass(record):
        for attribute in fields(record):
            yield from observations_in(getattr(record, attribute.name))


def observations_at(record: object, paths: Iterable[str]) -> Iterator[Seen[Any]]:
    """Yield the observations at these attribute paths, such as ``ha.files``; a section that was not read has none."""
    for path in paths:
        found = record
        for name in filter(None, path.split(".")):
            if isinstance(found, Composite):
                found = found.part(name)
            elif found is not None:
                found = getattr(found, name)
        yield from observations_in(found)
