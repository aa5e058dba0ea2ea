"""Decide which findings block a change, and which of them the operator has accepted with ``--accept``."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import UsageError
from pvefleet.core.finding import Finding, Severity
from pvefleet.core.findings.catalogue import requires_subject_to_accept
from pvefleet.core.findings.failover import TARGET_NOT_VERIFIED
from pvefleet.core.findings.guest_power import GUEST_MAY_RUN_ELSEWHERE
from pvefleet.core.findings.output import REQUIRED_SOURCE_UNREAD
from pvefleet.core.findings.snapshots import DELETION_BLOCKERS_UNKNOWN
from pvefleet.core.formatting import listed
from pvefleet.core.subject import same_subject
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.reports.runs import TakenRisk

SLOW_SOURCE_CODES = (TARGET_NOT_VERIFIED, REQUIRED_SOURCE_UNREAD, DELETION_BLOCKERS_UNKNOWN)
"""The acceptable findings about a source that timed out. Accepting one is no mistake if the source answers."""
_NEED_NO_MATCH = (*SLOW_SOURCE_CODES, GUEST_MAY_RUN_ELSEWHERE)
"""Accepting that a guest may run on a node is no mistake either, if that node turns out to be confirmed down."""


@dataclass(frozen=True, slots=True)
class Accept:
    """One ``--accept CODE[:SUBJECT]=REASON``. Without a subject it covers all subjects, if the code allows that."""

    code: str
    subject: str
    reason: str

    def covers(self, finding: Finding) -> bool:
        """Check whether this option applies to *finding*."""
        every = not self.subject and not requires_subject_to_accept(self.code)
        return self.code == finding.code and (every or same_subject(self.subject, finding.subject))

    @property
    def key(self) -> str:
        """The option's value without the reason."""
        return f"{self.code}:{self.subject}" if self.subject else self.code


@dataclass(frozen=True, slots=True)
class RiskAssessment:
    """The result of matching findings against ``--accept`` options.

    Attributes:
        accepted: the risks that were accepted.
        blocking: the findings that still block the change.
        unmatched: options that match no blocking finding.
        forbidden: options that match a finding that cannot be accepted.
    """

    accepted: tuple[TakenRisk, ...]
    blocking: tuple[Finding, ...]
    unmatched: tuple[Accept, ...]
    forbidden: tuple[Accept, ...]


def require_valid_accepts(assessment: RiskAssessment, tolerated: Collection[str] = ()) -> None:
    """Raise UsageError for an invalid ``--accept``. One with a *tolerated* code need not match a blocking finding."""
    if assessment.forbidden:
        raise UsageError(
            f"{assessment.forbidden[0].key} cannot be overridden with --accept",
            hint=pvefleet_step("fix the cause instead", TaskCall("explain", assessment.forbidden[0].code)),
        )
    if accept := next((accept for accept in assessment.unmatched if accept.code not in tolerated), None):
        subjects = [risk.subject for risk in assessment.accepted if risk.code == accept.code]
        subjects += [finding.subject for finding in assessment.blocking if finding.code == accept.code]
        raise UsageError(
            f"--accept {accept.key} does not match any finding that blocks this change",
            hint=f"the subjects of {accept.code} are: {listed(subjects)}"
            if subjects
            else "remove this --accept option",
        )


def assess_risks(
    findings: Sequence[Finding], accepts: Sequence[Accept], *, always: Collection[str] = ()
) -> RiskAssessment:
    """Match *findings* against the operator's ``--accept`` options.

    A finding blocks the change if it is critical, has a code in *always*, or is acceptable, unless it has been
    accepted. Other findings are only shown.
    """
    refusing = [
        finding
        for finding in findings
        if finding.severity is Severity.CRITICAL or finding.acceptable or finding.code in always
    ]
    accepted, blocking = [], []
    used: set[Accept] = set()
    forbidden: list[Accept] = []
    for finding in refusing:
        match = next((accept for accept in accepts if accept.covers(finding)), None)
        if match is not None and not finding.acceptable and match not in forbidden:
            forbidden.append(match)
        if match is not None and finding.acceptable:
            used.add(match)
            accepted.append(TakenRisk(finding.code, finding.subject, match.reason))
        else:
            blocking.append(finding)
    unmatched = tuple(
        accept for accept in accepts if accept not in (*used, *forbidden) and accept.code not in _NEED_NO_MATCH
    )
    return RiskAssessment(tuple(accepted), tuple(blocking), unmatched, tuple(forbidden))
