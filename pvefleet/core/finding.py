"""Findings: a problem with its severity, its evidence and its fix."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum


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
        fix: what to do next, ending in a command to paste.
        acceptable: whether an operator may accept this risk with ``--accept``.
        commands: the command lines that *fix* contains, in order.
        affected: the guests (as VMIDs) or systemd units that the finding covers, for code that combines findings.
            Most findings leave it empty.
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


def fix_parts(fix: str, commands: Sequence[str]) -> list[tuple[str, bool]]:
    """Split *fix* into its prose and its *commands*, for display. Each part is a text and whether it is a command."""
    parts: list[tuple[str, bool]] = []
    rest = fix
    # Search backwards, so that a command is not confused with the same word in the sentence that introduces it.
    for command in reversed(commands):
        before, found, after = rest.rpartition(command)
        if found:
            parts += [(after.lstrip(".,; "), False), (command, True)]
            rest = before.rstrip()
    return [part for part in reversed([*parts, (rest, False)]) if part[0]]
