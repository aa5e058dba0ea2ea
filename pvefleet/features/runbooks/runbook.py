"""A parsed runbook, whose templates are not yet filled in for a cluster."""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import StrEnum

from pvefleet.core.advice import Hint, pvefleet_step
from pvefleet.core.errors import UsageError
from pvefleet.core.task_call import TaskCall

DEFAULT_STEP_TIMEOUT = 120.0
"""The default timeout in seconds for each native command of a step, and for the step's ``after`` conditions."""


class RunbookError(UsageError):
    """A runbook violates the syntax in docs/writing-runbooks.md. The message names the file and the line."""

    def __init__(self, file: str, line: int, what: str, *, hint: Hint = ()) -> None:
        hint = hint or pvefleet_step(
            "", TaskCall("--help runbook.lint"), condition="for a summary of the runbook syntax"
        )
        super().__init__(f"{file}: line {line}: {what}", hint=hint)


@dataclass(frozen=True, slots=True)
class Piece:
    """A template or an expression, and the line of the file on which it starts.

    Attributes:
        file: the path of the translation, if the piece is from one.
        description: for a check, the translation of its description.
    """

    text: str = ""
    line: int = 1
    file: str = ""
    description: Piece | None = None

    def __bool__(self) -> bool:
        return bool(self.text)


class ParameterKind(StrEnum):
    """The type of a parameter's value."""

    NODE = "node"
    GUEST = "guest"
    RESTORABLE_GUEST = "restorable-guest"
    JOB = "job"
    NUMBER = "number"
    TEXT = "text"
    NETWORK_STORAGE = "network-storage"
    SITE = "site"


@dataclass(frozen=True, slots=True)
class Parameter:
    """A parameter that ``--set`` can set.

    Attributes:
        codes: the codes of the findings whose subject is used as the value if the parameter is not set.
        default: the value if there is no such finding.
        rehearse: the value in a rehearsal.
    """

    name: str
    kind: ParameterKind
    about: str
    codes: tuple[str, ...] = ()
    default: Piece = Piece()
    rehearse: Piece = Piece()


@dataclass(frozen=True, slots=True)
class WrittenStep:
    """A step as written in the file; docs/writing-runbooks.md explains its parts. *when* is its ``if`` item."""

    title: Piece
    prose: tuple[Piece, ...] = ()
    each: Piece = Piece()
    when: tuple[Piece, ...] = ()
    before: tuple[Piece, ...] = ()
    ask: Piece = Piece()
    human: Piece = Piece()
    pvefleet: Piece = Piece()
    native: Piece = Piece()
    after: tuple[Piece, ...] = ()
    within: float = DEFAULT_STEP_TIMEOUT
    lab: Piece = Piece()
    expect: Piece = Piece()
    otherwise: Piece = Piece()
    premise: tuple[Piece, ...] = ()

    @property
    def conditions(self) -> tuple[Piece, ...]:
        """All items of the step that can be a condition."""
        return (*self.when, *self.premise, *self.before, *self.after)


@dataclass(frozen=True, slots=True)
class Runbook:
    """A parsed runbook file.

    Attributes:
        file: the path of the file with the commands, for messages.
        when: when to use the runbook.
        touches: the possible impact, and what is affected.
        takes: the typical duration.
        fits: finding codes or code prefixes. The runbook is offered if a finding matches one of them.
        unless: finding codes or code prefixes. The runbook is not offered if a finding matches one of them.
        causes: the codes of findings that the fault fixed by this runbook may cause on the same node. This runbook is
            listed before the runbooks for those findings.
        clusters: an expression that selects the clusters to which the runbook applies; the file's ``for`` key.
        then: the command that usually follows the runbook.
        lab: the lines that inject the runbook's fault into a lab.
        own: True for a user's file, False for a shipped runbook.
        values: the named values, each with its expression. An expression may use the names before it.
        ignored: an error for each text that looks like a command or an item but has no effect. It prevents a run.
        rebuilds: whether the runbook reinstalls all nodes, so that the cluster's fingerprint changes during its run.
        translates: for a file that has only prose, the name of the English runbook.
        translation_file: the path of such a file, once its prose is applied to the English runbook.
        translation_gaps: a message for each text that the translation lacks, or whose original no longer exists.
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
    values: tuple[tuple[str, Piece], ...] = ()
    prerequisites: tuple[Piece, ...] = ()
    ignored: tuple[str, ...] = ()
    rebuilds: bool = False
    translates: Piece = Piece()
    translation_file: str = ""
    translation_gaps: tuple[str, ...] = ()

    @property
    def site_parameter(self) -> Parameter | None:
        """The parameter that names another cluster, if the runbook involves two."""
        return next((parameter for parameter in self.parameters if parameter.kind is ParameterKind.SITE), None)

    def with_max_timeout(self, seconds: float) -> Runbook:
        """Return a copy in which no step has a timeout longer than *seconds*."""
        return replace(self, steps=tuple(replace(step, within=min(step.within, seconds)) for step in self.steps))
