"""The result of reading one source: a value, or the reason why there is none. A default never replaces either."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, fields, is_dataclass
from enum import StrEnum
from typing import Any, Generic, TypeVar

T = TypeVar("T")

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
    """Why a source has no value: the kind of problem, and a one-line message from the node or the parser."""

    kind: ProblemKind
    message: str


@dataclass(frozen=True, slots=True)
class Seen(Generic[T]):
    """An observation: a value, or the problem that prevented it. *source* is the command or file that was read."""

    source: str
    value: T | None = None
    problem: Problem | None = None

    @property
    def kind(self) -> ProblemKind | None:
        """The kind of problem, or None if a value was read."""
        return self.problem.kind if self.problem else None


class Composite:
    """Base class of a record that keeps some of its observations outside its dataclass fields."""

    __slots__ = ()

    def parts(self) -> Iterator[object]:
        """Yield the values that the record consists of."""
        raise NotImplementedError


def observations_in(record: object) -> Iterator[Seen[Any]]:
    """Yield *record* if it is an observation, and otherwise every observation in its fields, recursively."""
    if isinstance(record, Seen):
        yield record
    elif isinstance(record, Composite):
        for part in record.parts():
            yield from observations_in(part)
    elif is_dataclass(record):
        for field in fields(record):
            yield from observations_in(getattr(record, field.name))


def observations_at(record: object, paths: Iterable[str]) -> Iterator[Seen[Any]]:
    """Yield the observations at these attribute paths, such as ``ha.files``; a section that was not read has none."""
    for path in paths:
        found = record
        for name in filter(None, path.split(".")):
            found = None if found is None else getattr(found, name)
        yield from observations_in(found)
