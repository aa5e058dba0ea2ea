"""``emergency`` and ``explain``: what to type, and what a finding means, without asking any node."""

from __future__ import annotations

from dataclasses import dataclass
from difflib import get_close_matches

from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.core.finding import Severity
from pvefleet.findings.catalogue import CATALOGUE
from pvefleet.findings.kind import Kind


@dataclass(frozen=True, slots=True)
class EmergencyCommand:
    """A command, and what it is for."""

    command: str
    purpose: str


_FOR_AN_EMERGENCY = (
    EmergencyCommand("fab cluster.status", "who has quorum, what is down, what to do"),
    EmergencyCommand("fab runbook.list", "which runbook fits what is wrong now"),
    EmergencyCommand("fab cluster.check", "everything that can be wrong"),
    EmergencyCommand("fab cluster.logs --since 15m", "the journals of all nodes in one stream"),
    EmergencyCommand("fab node.evidence pve02", "is that node proven to be down?"),
    EmergencyCommand("fab guest.failover pve02", "its guests run on elsewhere"),
    EmergencyCommand("fab cluster.expected 1", "quorum for those who are left"),
    EmergencyCommand("fab snapshot.unlock 100", "take off a lock that a task has left"),
    EmergencyCommand("fab cluster.restart-corosync", "corosync, one node after another"),
    EmergencyCommand("fab run.list", "changes that were begun and are not over"),
    EmergencyCommand("fab explain NOD-E-0001", "what a finding means"),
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
    """

    code: str
    name: str
    severity: Severity
    acceptable: bool
    meaning: str
    fix: str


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
        raise UsageError(f"there is no finding {code}", hint=f"did you mean {near[0]}?" if near else "fab explain QUO")
    return ExplainReport(tuple(map(_explained, kinds)))


def _explained(kind: Kind) -> ExplainedKind:
    return ExplainedKind(kind.code, kind.name, kind.severity, kind.acceptable, kind.meaning, kind.usual_fix)
