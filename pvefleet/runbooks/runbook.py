"""A runbook as it is written: templates, not yet filled in for a cluster."""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import StrEnum

from pvefleet.core.errors import UsageError
from pvefleet.core.program import PROGRAM

WITHIN = 120.0
"""Seconds that a step's native commands, and what must hold after it, have each unless it says otherwise."""


class RunbookError(UsageError):
    """A runbook is not written as docs/runbooks.md says; the message has its file and line."""

    def __init__(self, file: str, line: int, what: str, *, hint: str = "") -> None:
        hint = hint or f"for a summary of the runbook syntax: {PROGRAM} --help runbook.lint"
        super().__init__(f"{file}: line {line}: {what}", hint=hint)
        self.file, self.line, self.what = file, line, what


@dataclass(frozen=True, slots=True)
class Piece:
    """A template or an expression, and the line of the file where it begins."""

    text: str = ""
    line: int = 1

    def __bool__(self) -> bool:
        return bool(self.text)


class ParameterKind(StrEnum):
    """What a parameter's value is."""

    NODE = "node"
    GUEST = "guest"
    JOB = "job"
    NUMBER = "number"
    TEXT = "text"
    NETWORK_STORAGE = "network-storage"


@dataclass(frozen=True, slots=True)
class Parameter:
    """What ``--set`` may say.

    Attributes:
        codes: findings whose subject is its value, where nobody sets it.
        default: its value without these.
        rehearse: its value in a rehearsal.
    """

    name: str
    kind: ParameterKind
    about: str
    codes: tuple[str, ...] = ()
    default: Piece = Piece()
    rehearse: Piece = Piece()


@dataclass(frozen=True, slots=True)
class WrittenStep:
    """One step; docs/runbooks.md explains its parts. *when* is what the file calls ``if``."""

    title: Piece
    prose: tuple[Piece, ...] = ()
    each: Piece = Piece()
    when: tuple[Piece, ...] = ()
    before: tuple[Piece, ...] = ()
    ask: Piece = Piece()
    human: Piece = Piece()
    ours: Piece = Piece()
    native: Piece = Piece()
    after: tuple[Piece, ...] = ()
    within: float = WITHIN
    lab: Piece = Piece()


@dataclass(frozen=True, slots=True)
class Runbook:
    """One file.

    Attributes:
        file: where it was read, for messages.
        when: when to use it.
        touches: what it can cost, and whom.
        takes: how long it usually takes.
        fits, unless: codes of findings, or their beginnings: it is offered with one of these, and none of those.
        causes: those of findings that may follow, on the same node, from what it mends: it comes before their runbooks.
        clusters: an expression that says which clusters it is for; what the file calls ``for``.
        then: the command that usually follows it.
        lab: what breaks a lab for it.
        own: True for a user's file, False for a shipped runbook.
    """

    name: str
    language: str
    file: str
    title: Piece
    when: str
    touches: str
    takes: str
    intro: tuple[Piece, ...]
    steps: tuple[WrittenStep, ...]
    parameters: tuple[Parameter, ...] = ()
    fits: tuple[str, ...] = ()
    unless: tuple[str, ...] = ()
    causes: tuple[str, ...] = ()
    clusters: Piece = Piece()
    then: Piece = Piece()
    lab: Piece = Piece()
    own: bool = False

    def hurried(self, seconds: float) -> Runbook:
        """Return it with no step that waits longer."""
        return replace(self, steps=tuple(replace(one, within=min(one.within, seconds)) for one in self.steps))
