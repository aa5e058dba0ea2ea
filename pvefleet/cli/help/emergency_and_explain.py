"""``emergency`` and ``explain``: list the emergency commands and describe finding codes. No node is contacted."""

from __future__ import annotations

from dataclasses import dataclass
from difflib import get_close_matches

from pvefleet.core.advice import NextStep, fix_text, pvefleet_step
from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.core.finding import Severity
from pvefleet.core.findings.catalogue import CATALOGUE
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall


@dataclass(frozen=True, slots=True)
class EmergencyCommand:
    """A command and its purpose."""

    command: str
    purpose: str


_EMERGENCY_COMMANDS = tuple(
    EmergencyCommand(TaskCall(command), purpose)
    for command, purpose in (
        ("cluster.status", "show quorum, node states and next steps"),
        ("runbook.list", "find the runbook for the current fault"),
        ("cluster.check", "run all health checks"),
        ("cluster.changes", "show what changed since it last worked"),
        ("cluster.logs --since 15m", "show the merged journals of all nodes"),
        ("node.evidence pve02", "check whether a node is confirmed down"),
        ("node.why pve02", "explain why a node rebooted or is down"),
        ("guest.failover pve02", "start a failed node's guests elsewhere"),
        ("cluster.expected 1", "lower expected votes to regain quorum"),
        ("guest.unlock 100", "remove a stale lock from a guest"),
        ("guest.restore 100", "restore a guest from its backup"),
        ("cluster.restart-corosync", "restart corosync, one node at a time"),
        ("run.list", "list runs, including interrupted runs"),
        ("explain NOD-E-0001", "explain a finding code"),
    )
)


@dataclass(frozen=True, slots=True)
class EmergencyReport:
    """The commands for an emergency.

    Attributes:
        commands: the commands to consider first.
        exit_code: 0.
    """

    commands: tuple[EmergencyCommand, ...] = _EMERGENCY_COMMANDS
    exit_code: ExitCode = ExitCode.OK


@dataclass(frozen=True, slots=True)
class ExplainedKind:
    """The description of one finding code.

    Attributes:
        code: the finding code.
        name: a short description.
        severity: the severity of the finding.
        acceptable: whether an operator can accept the risk with ``--accept``.
        meaning: what the finding means for the cluster.
        fix: what to do. SUBJECT stands for the finding's subject, and other uppercase words for values in the finding.
        commands: the command lines that *fix* contains, in order.
        advice: the steps of *fix*.
    """

    code: str
    name: str
    severity: Severity
    acceptable: bool
    meaning: str
    fix: str
    commands: tuple[str, ...] = ()
    advice: tuple[NextStep, ...] = ()


@dataclass(frozen=True, slots=True)
class ExplainReport:
    """The descriptions of the requested finding codes.

    Attributes:
        kinds: each kind of finding whose code equals or starts with the requested text.
        exit_code: 0.
    """

    kinds: tuple[ExplainedKind, ...]
    exit_code: ExitCode = ExitCode.OK


def explain_code(code: str) -> ExplainReport:
    """Return the descriptions of the findings whose code starts with *code*.

    Raises:
        UsageError: no code matches.
    """
    prefix = code.strip().upper()
    kinds = [kind for kind in CATALOGUE if prefix and kind.startswith(prefix)]
    if not kinds:
        similar = get_close_matches(prefix, CATALOGUE, 1)
        hint = (
            f"did you mean {similar[0]}?"
            if similar
            else pvefleet_step("a prefix lists all matching codes", TaskCall("explain QUO"))
        )
        raise UsageError(f"unknown finding code {code!r}", hint=hint)
    return ExplainReport(tuple(map(_describe_kind, kinds)))


def _describe_kind(kind: Kind) -> ExplainedKind:
    advice = kind.generic_fix
    commands = tuple(step.command for step in advice if step.command)
    return ExplainedKind(
        kind.code, kind.name, kind.severity, kind.acceptable, kind.meaning, fix_text(advice), commands, advice
    )
