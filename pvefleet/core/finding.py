"""Findings: a problem with its severity, its evidence and its fix."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from enum import StrEnum

from pvefleet.core.advice import NextStep, fix_text
from pvefleet.core.failure import Failure
from pvefleet.core.stored_names import NOT_STORED


class Severity(StrEnum):
    """The severity of a finding. A status exits with 5 for CRITICAL and with 4 for WARNING; INFO has no effect."""

    CRITICAL = "critical"
    WARNING = "warning"
    INFO = "info"


@dataclass(frozen=True, slots=True)
class Finding:
    """One problem or note.

    Attributes:
        code: stable identifier from the catalogue, such as ``QUO-E-0001``; never reused.
        severity: how serious the problem is.
        subject: the affected node, link (``pve02/link1``) or guest, or the cluster's name.
        message: one sentence for the operator.
        evidence: what was observed, and where: lines of native output or ``node: value``.
        fix: *advice* as one line of text.
        acceptable: whether an operator may accept this risk with ``--accept``.
        commands: the command lines of *advice*, in order.
        affected: the guests (as VMIDs) or systemd units that the finding covers, for code that combines findings.
            Most findings leave it empty.
        advice: what to do next, step by step.
    """

    code: str
    severity: Severity
    subject: str
    message: str
    evidence: tuple[str, ...] = ()
    fix: str = ""
    acceptable: bool = False
    commands: tuple[str, ...] = ()
    affected: tuple[str, ...] = ()
    advice: tuple[NextStep, ...] = ()
    placeholders: tuple[tuple[str, tuple[str, ...]], ...] = field(
        default=(), compare=False, repr=False, metadata=NOT_STORED
    )
    """The values with which the advice was filled, so that its translation can be filled too."""
    timed_out: tuple[str, ...] = field(default=(), compare=False, repr=False, metadata=NOT_STORED)
    """The sources on the node *subject* that timed out, if the finding has no other evidence."""
    failure: Failure | None = field(default=None, compare=False, repr=False, metadata=NOT_STORED)
    """The object that fails, if a change may be the cause. Its nodes may be empty until a report sets them."""
    suspects: tuple[str, ...] = field(default=(), compare=False, repr=False, metadata=NOT_STORED)
    """The lines of *evidence* that describe suspects. A view never cuts them off."""
    investigation: tuple[NextStep, ...] = field(default=(), compare=False, repr=False, metadata=NOT_STORED)
    """The steps that precede another attempt at a fix that has failed, if *failure* is lasting."""
    is_investigated: bool = field(default=False, compare=False, repr=False, metadata=NOT_STORED)
    """Whether the steps of *investigation* seem to have been taken. The ``next:`` line then skips them."""

    def from_timeouts(self, sources: Iterable[str]) -> Finding:
        """Mark the finding as resting only on the timeouts of *sources*. A report has one such finding per node."""
        return replace(self, timed_out=tuple(sources))

    def with_advice(self, steps: Iterable[NextStep]) -> Finding:
        """Return the finding with *steps* as its advice, and with the fields that are rendered from them."""
        advice = tuple(steps)
        commands = tuple(step.command for step in advice if step.command)
        return replace(self, fix=fix_text(advice), commands=commands, advice=advice)
