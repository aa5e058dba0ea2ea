"""``emergency`` and ``explain``: what to type, and what a finding means, without asking any node."""

from __future__ import annotations

from dataclasses import dataclass
from difflib import get_close_matches

from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.core.finding import Severity
from pvefleet.core.program import PROGRAM
from pvefleet.findings.catalogue import CATALOGUE
from pvefleet.findings.kind import Kind


@dataclass(frozen=True, slots=True)
class EmergencyCommand:
    """A command, and what it is for."""

    command: str
    purpose: str


_FOR_AN_EMERGENCY = tuple(
    EmergencyCommand(f"{PROGRAM} {command}", purpose)
    for command, purpose in (
        ("cluster.status", "show quorum, node states and next steps"),
        ("runbook.list", "find the runbook for the current fault"),
        ("cluster.check", "run all health checks"),
        ("cluster.logs --since 15m", "show the merged journals of all nodes"),
        ("node.evidence pve02", "check whether a node is confirmed down"),
        ("guest.failover pve02", "start a failed node's guests elsewhere"),
        ("cluster.expected 1", "lower expected votes to regain quorum"),
        ("snapshot.unlock 100", "remove a stale lock from a guest"),
        ("cluster.restart-corosync", "restart corosync, one node at a time"),
        ("run.list", "list runs, including interrupted runs"),
        ("explain NOD-E-0001", "explain a finding code"),
    )
)


@dataclass(frozen=True, slots=True)
class EmergencyReport:
    """What to type when something is wrong.

    Attributes:
        commands: the first ones to think of.
        exit_code: 0.
    """

    commands: tuple[EmergencyCommand, ...] = _FOR_AN_EMERGENCY
    exit_code: ExitCode = ExitCode.OK


@dataclass(frozen=True, slots=True)
class ExplainedKind:
    """One kind of finding.

    Attributes:
        code: its code.
        name: what it is, in a few words.
        severity: how bad it is.
        acceptable: may an operator take the risk by name (``--accept``)?
        meaning: what it means for the cluster.
        fix: what to do; SUBJECT stands for what a finding is about, other words in capitals for what it names.
        commands: the command lines that *fix* contains, in order.
    """

    code: str
    name: str
    severity: Severity
    acceptable: bool
    meaning: str
    fix: str
    commands: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class ExplainReport:
    """What was asked about.

    Attributes:
        kinds: every kind of finding whose code is that, or begins so.
        exit_code: 0.
    """

    kinds: tuple[ExplainedKind, ...]
    exit_code: ExitCode = ExitCode.OK


def explained(code: str) -> ExplainReport:
    """Return what there is to say of the findings whose code begins so.

    Raises:
        UsageError: there is none.
    """
    asked = code.strip().upper()
    kinds = [kind for kind in CATALOGUE if asked and kind.startswith(asked)]
    if not kinds:
        near = get_close_matches(asked, CATALOGUE, 1)
        hint = f"did you mean {near[0]}?" if near else f"a prefix lists all matching codes: {PROGRAM} explain QUO"
        raise UsageError(f"unknown finding code {code!r}", hint=hint)
    return ExplainReport(tuple(map(_explained, kinds)))


def _explained(kind: Kind) -> ExplainedKind:
    return ExplainedKind(
        kind.code, kind.name, kind.severity, kind.acceptable, kind.meaning, kind.usual_fix, kind.usual_commands
    )
