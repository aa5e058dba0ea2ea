"""Derive the first and last line of a cluster report: the overall status, and the next action."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Any

from pvefleet.cli.views.finding_groups import group_findings
from pvefleet.core.advice import Fix, run_next
from pvefleet.core.errors import ExitCode
from pvefleet.core.evidence import EvidenceReport
from pvefleet.core.finding import Severity
from pvefleet.core.findings.catalogue import kind_by_code
from pvefleet.core.findings.rescue import failover_command
from pvefleet.core.formatting import count
from pvefleet.core.report import ClusterReport, QuorumRow
from pvefleet.model.advice.last_line import last_line

_NAMES_PREFIX = re.compile(r"(?:guests )?\S+(?:, \S+)*(?: and \d+ more)?: ")
"""The list of names that precedes a message about them."""
_MAX_NAMES = 2
"""The maximum number of names in a headline."""


class Health(StrEnum):
    """The overall status of a report."""

    CRITICAL = "CRITICAL"
    WARNING = "WARNING"
    OK = "OK"
    UNKNOWN = "UNKNOWN"
    """No problem was found, but not everything could be checked."""


@dataclass(frozen=True, slots=True)
class Headline:
    """The first and the last line of a report.

    Attributes:
        health: see :class:`Health`.
        cluster: the cluster's name.
        text: the most severe problem, or that none was found.
        brief: a shorter form of the text, for a narrow terminal.
        more: a suffix that is never truncated.
        next: the steps to take first; empty if there are none.
    """

    health: Health
    cluster: str
    text: str
    brief: str = ""
    more: str = ""
    next: Fix = ()


def headline(report: Any) -> Headline | None:
    """Return the headline of *report*, or None if the report is not about a cluster."""
    if isinstance(report, ClusterReport):
        return _of_cluster(report)
    return _of_evidence(report) if isinstance(report, EvidenceReport) else None


def _of_cluster(report: ClusterReport) -> Headline:
    name = report.cluster or report.here or "no cluster"
    advice = report.last_steps() or last_line(report.findings, shown_by=report.task)
    if report.nodes_read == 0:
        text = f"no node could be read (0 of {report.nodes_total})"
        return Headline(Health.UNKNOWN, name, text, next=advice)
    problems = [finding for finding in report.findings if finding.severity is not Severity.INFO]
    if problems:
        first = group_findings(problems, max_names=_MAX_NAMES)[0]
        prefix = "" if first.names == name else f"{first.names}: "
        others = len(problems) - len(first.members)
        subjects = {member.subject for member in first.members}
        noun = "guests " if len(subjects) > 1 and all(subject.isdecimal() for subject in subjects) else ""
        # After a list of names, "and 3 more" would read as three more names.
        more = f"; {count(others, 'other problem')}" if len(subjects) > 1 else f", and {others} more"
        return Headline(
            Health(first.finding.severity.value.upper()),
            name,
            f"{noun}{first.finding.message}",
            brief=f"{noun}{prefix}{kind_by_code(first.finding.code).name}",
            more=more if others else "",
            next=advice,
        )
    if report.other_problem:
        return Headline(Health.WARNING, name, report.other_problem, next=advice)
    notes = f", {count(len(report.findings), 'note')}" if report.findings else ""
    # A note requires no action, so it gives no next step.
    return replace(_without_problems(report, name), more=notes, next=report.last_steps())


def _without_problems(report: ClusterReport, name: str) -> Headline:
    """Return the headline of a report without problems, which states how much was checked."""
    if report.exit_code is not ExitCode.OK:
        return Headline(Health.UNKNOWN, name, "some command output could not be parsed")
    healthy = f"no problems found with {report.scope}" if report.scope else "no problems found"
    healthy = report.result or healthy
    if report.is_config_only:
        return Headline(Health.UNKNOWN, name, f"only the configuration was checked: {healthy}")
    nodes = f"{report.nodes_read} of {count(report.nodes_total, 'node')}"
    if report.nodes_read < report.nodes_total:
        where = f"only the local node {report.here} was checked" if report.here else f"only {nodes} checked"
        return Headline(Health.UNKNOWN, name, f"{where}: {healthy}")
    quorum = getattr(report, "quorum", None)
    quorate = ", quorate" if isinstance(quorum, QuorumRow) and quorum.quorate else ""
    return Headline(Health.OK, name, f"{nodes}{quorate}, {healthy}")


def _of_evidence(report: EvidenceReport) -> Headline:
    proof = report.proof
    if proof.suffices:
        # This report journals no statement, so the failover needs it again.
        step = failover_command(proof.node).stating_off(
            [(proof.node, report.stated_reason)] if report.stated_reason else ()
        )
        return Headline(Health.OK, report.cluster, f"{proof.node} is confirmed down", next=run_next(step))
    health = Health.CRITICAL if proof.alive else Health.WARNING
    text = proof.findings[0].message if proof.findings else f"{proof.node} is not confirmed down"
    return Headline(health, report.cluster, text, next=last_line(proof.findings))


def shortened_text(head: Headline, width: int) -> str:
    """Shorten the headline's text to *width* columns: drop trailing clauses, use the brief form, drop its names."""
    text, prefix = head.text, _NAMES_PREFIX.match(head.text)
    while len(text) > width and (end := max(map(text.rfind, (": ", "; ", ", and ")))) > (prefix.end() if prefix else 0):
        text = text[:end]
    if len(text) > width:
        text = head.brief or text
    if len(text) > width and (prefix := _NAMES_PREFIX.match(text)):
        text = text[prefix.end() :]
    if len(text) <= width:
        return text
    return (text[: max(0, width)].rpartition(" ")[0] or text[: max(0, width - 1)]) + "…"
