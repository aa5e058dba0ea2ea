"""What a report about a cluster begins and ends with: how things stand, in a line, and what to do next."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Any

from pvefleet.cluster.report import ClusterReport, QuorumRow
from pvefleet.core.errors import ExitCode
from pvefleet.core.evidence import EvidenceReport
from pvefleet.core.finding import Finding, Severity
from pvefleet.findings.catalogue import kind_of
from pvefleet.views.alike import told
from pvefleet.views.words import count

_BEGINS = re.compile(r"\b(?:fab|pvefleet) (?=\S)")
_WORD = re.compile(r"""(?:'[^']*'|"[^"]*"|\S)+""")
_WHOSE = re.compile(r"\S+(?:, \S+)*(?: and \d+ more)?: ")
"""Names in front of what is said of them."""
_NAMED = 2
"""Names in a headline."""
_IDLE = "Nothing"
"""What a fix begins with where there is nothing to do."""


class Health(StrEnum):
    """How things stand, in a word."""

    CRITICAL = "CRITICAL"
    WARNING = "WARNING"
    OK = "OK"
    UNKNOWN = "UNKNOWN"
    """Nothing wrong was seen, and not all was."""


@dataclass(frozen=True, slots=True)
class Headline:
    """The first line and the last one.

    Attributes:
        health: see :class:`Health`.
        cluster: whose report it is.
        text: the worst thing, or that all is well as far as was seen.
        brief: the same in a few words, for a narrow terminal.
        more: what follows in any case.
        next: a command to paste, or what else to do; empty where nothing is.
    """

    health: Health
    cluster: str
    text: str
    brief: str = ""
    more: str = ""
    next: str = ""


def headline(report: Any) -> Headline | None:
    """Return how things stand by *report*; None where it is not about a cluster."""
    if isinstance(report, ClusterReport):
        return _of_cluster(report)
    return _of_evidence(report) if isinstance(report, EvidenceReport) else None


def _of_cluster(report: ClusterReport) -> Headline:
    name, then = report.cluster or report.here or "no cluster", report.advice or next_step(report.findings)
    if report.nodes_read == 0:
        return Headline(Health.UNKNOWN, name, f"none of {count(report.nodes_total, 'node')} could be read", next=then)
    wrong = [one for one in report.findings if one.severity is not Severity.INFO]
    if wrong:
        first = told(wrong, named=_NAMED)[0]
        whose = "" if first.names == name else f"{first.names}: "
        others = len(wrong) - first.number
        return Headline(
            Health(first.finding.severity.value.upper()),
            name,
            first.finding.message,
            brief=f"{whose}{kind_of(first.finding.code).name}",
            more=f", and {others} more" if others else "",
            next=then,
        )
    if report.besides:
        return Headline(Health.WARNING, name, report.besides, next=then)
    notes = f", {count(len(report.findings), 'note')}" if report.findings else ""
    # A note is no task: where all is well, nothing has to be done.
    return replace(_well(report, name), more=notes)


def _well(report: ClusterReport, name: str) -> Headline:
    """Return how far it was seen that nothing is wrong."""
    if report.exit_code is not ExitCode.OK:
        return Headline(Health.UNKNOWN, name, "some of what was read was not understood")
    about = f" with {report.about}" if report.about else ""
    if report.nodes_read < report.nodes_total:
        seen = f"{report.nodes_read} of {count(report.nodes_total, 'node')}"
        where = f"{report.here} alone looked at itself" if report.here else f"only {seen} read"
        return Headline(Health.UNKNOWN, name, f"{where}: nothing wrong{about} there")
    quorum = getattr(report, "quorum", None)
    quorate = ", quorum" if isinstance(quorum, QuorumRow) and quorum.quorate else ""
    nodes = f"{report.nodes_read} of {count(report.nodes_total, 'node')}"
    return Headline(Health.OK, name, f"{nodes}{quorate}, nothing wrong{about}")


def _of_evidence(report: EvidenceReport) -> Headline:
    proof = report.proof
    if proof.suffices:
        step = f"fab guest.failover {proof.node} --plan"
        return Headline(Health.OK, report.cluster, f"{proof.node} is proven down", next=step)
    health = Health.CRITICAL if proof.alive else Health.WARNING
    text = proof.findings[0].message if proof.findings else f"{proof.node} is not proven down"
    return Headline(health, report.cluster, text, next=next_step(proof.findings))


def next_step(findings: Sequence[Finding]) -> str:
    """Return the first command of the first fix, the whole of that where it has none."""
    fixes = (one.finding.fix for one in told(findings))
    fix = next((one for one in fixes if one and not one.startswith(_IDLE)), "")
    command = _BEGINS.search(fix)
    return _command(fix[command.start() :]) if command else fix


def _command(text: str) -> str:
    """Return the command that a text begins with, without the sentence that goes on behind it."""
    words = []
    for word in _WORD.findall(text):
        words.append(word.rstrip(".,;:)"))
        if words[-1] != word:
            break
    return " ".join(words)


def clause(head: Headline, room: int) -> str:
    """Return what fits on a line of *room* columns: all clauses of the text, the first ones, or the brief."""
    text, whose = head.text, _WHOSE.match(head.text)
    while len(text) > room and (end := max(text.rfind(": "), text.rfind(", and "))) > (whose.end() if whose else 0):
        text = text[:end]
    if len(text) > room:
        text = head.brief or text
    return text if len(text) <= room else text[: max(0, room - 1)] + "…"


def ending(text: str, room: int) -> str:
    """Return the last sentences that fit on a line of *room* columns, at least one: a fix ends in what to type."""
    while len(text) > room and ". " in text and not _BEGINS.match(text):
        text = text.partition(". ")[2]
    return text
