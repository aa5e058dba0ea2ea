"""The report of ``cluster.check``: every finding, those that are waived apart."""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum

from pvefleet.cluster.report import ClusterReport
from pvefleet.core.errors import PvefleetError
from pvefleet.core.finding import Finding, Severity


@dataclass(frozen=True, slots=True)
class Waiver:
    """A finding that somebody knows of and lives with, for a time.

    Attributes:
        code: which kind of finding.
        subject: about what; empty for every subject.
        owner: who answers for it.
        reason: why it is all right.
        expires: the last day on which it holds, ISO 8601.
    """

    code: str
    subject: str
    owner: str
    reason: str
    expires: str


@dataclass(frozen=True, slots=True)
class Waived:
    """A finding with the waiver that covers it."""

    finding: Finding
    waiver: Waiver


@dataclass(frozen=True, slots=True)
class CheckReport(ClusterReport):
    """Everything that is not as it should be.

    Attributes:
        only: the codes that were asked for; empty for all.
        waived: findings that a waiver covers; they do not count.
        idle_waivers: waivers that match no finding, or have expired.
        expired_waivers: those of the idle waivers that have expired.
    """

    only: tuple[str, ...]
    waived: tuple[Waived, ...]
    idle_waivers: tuple[Waiver, ...]
    expired_waivers: tuple[Waiver, ...] = ()

    @property
    def about(self) -> str:
        """The codes that were asked for, and nothing that is waived."""
        return ", ".join(self.only) or ("checks that are not waived" if self.waived else "")


class NagiosCode(IntEnum):
    """The exit codes of a Nagios plugin, which are not ours."""

    OK = 0
    WARNING = 1
    CRITICAL = 2
    UNKNOWN = 3


@dataclass(frozen=True, slots=True)
class NagiosReport:
    """One line for a monitoring system: state, text and performance data."""

    line: str
    exit_code: NagiosCode


def nagios_report(report: CheckReport) -> NagiosReport:
    """Return the plugin's line for *report*."""
    critical = [one for one in report.findings if one.severity is Severity.CRITICAL]
    warnings = [one for one in report.findings if one.severity is Severity.WARNING]
    perf = f"critical={len(critical)} warning={len(warnings)} nodes_read={report.nodes_read}"
    if report.nodes_read == 0:
        return _line(NagiosCode.UNKNOWN, "no node could be read", perf)
    code = NagiosCode.CRITICAL if critical else NagiosCode.WARNING if warnings else NagiosCode.OK
    said = "; ".join(f"{one.message} [{one.code}]" for one in critical + warnings) or "no problems found"
    return _line(code, said, perf)


def nagios_unknown(error: PvefleetError) -> NagiosReport:
    """Return the plugin's line for a check that could not be made."""
    return _line(NagiosCode.UNKNOWN, error.message, "")


def _line(code: NagiosCode, said: str, perf: str) -> NagiosReport:
    text = said.replace("|", "/").replace("\n", " ")
    return NagiosReport(f"PVEFLEET {code.name} - {text}" + (f" | {perf}" if perf else ""), code)
