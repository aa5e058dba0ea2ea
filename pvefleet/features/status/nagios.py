"""The report of ``cluster.check`` as the output of a Nagios plugin, following the Monitoring Plugins guidelines."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import IntEnum

from pvefleet.core.errors import PvefleetError
from pvefleet.core.finding import Finding, Severity
from pvefleet.core.findings.catalogue import kind_by_code
from pvefleet.core.formatting import count, one_line
from pvefleet.core.program import PROGRAM
from pvefleet.features.status.check_report import CheckReport

_MAX_STATUS_LENGTH = 80
"""The maximum length of the first line without its performance data."""
_MAX_DETAIL_LENGTH = 300
_MAX_DETAILS_BYTES = 3400
"""Keeps the whole output below the 4 KiB that Nagios 3 reads."""


class NagiosCode(IntEnum):
    """The exit codes of a Nagios plugin, which differ from pvefleet's."""

    OK = 0
    WARNING = 1
    CRITICAL = 2
    UNKNOWN = 3


@dataclass(frozen=True, slots=True)
class NagiosReport:
    """The output of a Nagios plugin.

    Attributes:
        line: the first line: state, summary and performance data.
        details: the following lines, one for each problem.
    """

    line: str
    exit_code: NagiosCode
    details: tuple[str, ...] = ()


def nagios_report(report: CheckReport) -> NagiosReport:
    """Return the plugin's output for *report*."""
    critical = [finding for finding in report.findings if finding.severity is Severity.CRITICAL]
    warnings = [finding for finding in report.findings if finding.severity is Severity.WARNING]
    problems = critical + warnings
    if report.nodes_read == 0:
        code, status = NagiosCode.UNKNOWN, _status(NagiosCode.UNKNOWN, "no node could be read")
    elif problems:
        code = NagiosCode.CRITICAL if critical else NagiosCode.WARNING
        status = _problem_status(code, problems)
    else:
        nodes = f"{report.nodes_read} of {count(report.nodes_total, 'node')} read"
        waived = f", {count(len(report.waived), 'finding')} waived" if report.waived else ""
        code, status = NagiosCode.OK, _status(NagiosCode.OK, f"no problems found, {nodes}{waived}")
    performance = f"critical={len(critical)} warning={len(warnings)} nodes_read={report.nodes_read}"
    return NagiosReport(f"{status} | {performance}", code, tuple(_details(problems)))


def nagios_unknown(error: PvefleetError) -> NagiosReport:
    """Return the plugin's output for a check that could not run."""
    status = _status(NagiosCode.UNKNOWN, error.message)
    details = ("" if status.endswith(_plain(error.message)) else error.message, error.hint)
    return NagiosReport(status, NagiosCode.UNKNOWN, tuple(_fit(text, _MAX_DETAIL_LENGTH) for text in details if text))


def _problem_status(code: NagiosCode, problems: Sequence[Finding]) -> str:
    """Name the most severe problem: by its message if that fits, and otherwise by its subject and kind."""
    first = problems[0]
    more = f" (and {len(problems) - 1} more)" if len(problems) > 1 else ""
    fits = len(_status(code, "") + first.message + more) <= _MAX_STATUS_LENGTH
    return _status(code, first.message if fits else f"{first.subject}: {kind_by_code(first.code).name}", more)


def _status(code: NagiosCode, summary: str, suffix: str = "") -> str:
    prefix = f"PVEFLEET {code.name} - "
    return prefix + _fit(summary, _MAX_STATUS_LENGTH - len(prefix) - len(suffix)) + suffix


def _details(problems: Sequence[Finding]) -> Iterator[str]:
    """Yield a line for each problem until the size limit is reached, and then the number of omitted problems."""
    size = 0
    for shown, finding in enumerate(problems):
        line = _fit(f"[{finding.severity.upper()}] {finding.code} {finding.message}", _MAX_DETAIL_LENGTH)
        size += len(line.encode(errors="replace")) + 1
        if size > _MAX_DETAILS_BYTES:
            yield _plain(f"{len(problems) - shown} more not shown; run: {PROGRAM} cluster.check")
            return
        yield line


def _fit(text: str, length: int) -> str:
    return _plain(text if len(text) <= length else f"{text[: length - 3]}...")


def _plain(text: str) -> str:
    """Return *text* on one line and without ``|``, which starts the performance data on any line."""
    return one_line(text.replace("|", "/"))
