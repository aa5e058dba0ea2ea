"""The JSON document of a command that has ended with an error."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.core.advice import NextStep
from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding


@dataclass(frozen=True, slots=True)
class ErrorReport:
    """A refusal, a usage error or another expected error.

    Attributes:
        message: what has failed, and why.
        advice: the steps to take, in order.
        findings: those of a refused plan; otherwise empty.
        exit_code: the command's exit code.
    """

    message: str
    advice: tuple[NextStep, ...]
    findings: tuple[Finding, ...]
    exit_code: ExitCode
