"""Which runbooks fit what is wrong now."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.findings.links import LINK_FLAPPED, RETRANSMITS
from pvefleet.runbooks.filled import Setting
from pvefleet.runbooks.filling import is_for
from pvefleet.runbooks.parameters import Resolved, resolve
from pvefleet.runbooks.report import RunbookRow
from pvefleet.runbooks.runbook import ParameterKind, Runbook
from pvefleet.runbooks.templates import Templates

OF_THE_PAST = (LINK_FLAPPED, RETRANSMITS)
"""What tells of the last hour, and not of this minute."""


class Rank(NamedTuple):
    """Where a runbook is listed: by the *first* finding that it mends or explains; there a cause leads its effects."""

    first: int
    is_its_own: bool
    own: int


def fitting(runbook: Runbook, templates: Templates, findings: Sequence[Finding]) -> tuple[Finding, ...]:
    """Return the findings for which a runbook is offered."""
    if not is_for(runbook, templates) or any(one.code.startswith(runbook.unless) for one in findings):
        return ()
    shares = tuple(
        code
        for parameter in runbook.parameters
        if parameter.kind is ParameterKind.NETWORK_STORAGE
        for code in parameter.codes
    )
    return tuple(
        finding
        for finding in findings
        if finding.code.startswith(runbook.fits)
        and not (finding.code.startswith(shares) and finding.subject in templates.values["other_storages"])
    )


def row(runbook: Runbook, templates: Templates, findings: Sequence[Finding], *, own: bool) -> tuple[Rank, RunbookRow]:
    """Return a runbook's row, behind its rank among the findings: the worst first, the past last."""
    findings = sorted(findings, key=lambda one: one.code in OF_THE_PAST)
    fits = fitting(runbook, templates, findings)
    command = run_line(runbook, resolve(runbook, templates, {}, findings)) if fits else ""
    messages = tuple(one.message for one in fits)
    place = findings.index(fits[0]) if fits else len(findings)
    effects = (findings.index(one) for one in _effects(runbook, templates.values, fits, findings))
    first = min((place, *effects))
    rank = Rank(first, first == place, place)
    return rank, RunbookRow(runbook.name, runbook.when, runbook.touches, runbook.takes, own, messages, command)


def _effects(
    runbook: Runbook, values: Mapping[str, Any], fits: Sequence[Finding], findings: Sequence[Finding]
) -> Iterator[Finding]:
    """Yield the findings that may follow from those for which a runbook is offered."""
    ill = {node for one in fits for node in _nodes(one, values)}
    return (one for one in findings if one.code.startswith(runbook.causes) and ill & _nodes(one, values))


def _nodes(finding: Finding, values: Mapping[str, Any]) -> set[str]:
    """Return the nodes that a finding is about: its subject, the node of a guest, or both ends of a job."""
    about = {one.name: {one.name} for one in values["nodes"]}
    about |= {one.id: {one.node.name} for one in values["guests"]}
    about |= {one.id: {one.guest.node.name, one.target.name} for one in values["jobs"]}
    # Links and snapshots are pve02/link1 and 100/NAME.
    return about.get(finding.subject.partition("/")[0], set())


def run_line(runbook: Runbook, resolved: Resolved, given: Iterable[str] = (), accept: Iterable[str] = ()) -> str:
    """Return the command that runs it: with what is *given*, what findings have said, and what is still to be said."""
    named = {*given, *(one.name for one in runbook.parameters if one.codes)}

    def word(one: Setting) -> str:
        return f"{one.name}={one.value or next(iter(resolved.choices.get(one.name, ())), one.name.upper())}"

    words = (part for one in resolved.settings if one.name in named or not one.value for part in ("--set", word(one)))
    accepts = (part for risk in accept for part in ("--accept", risk))
    return f"{PROGRAM} runbook.run {shlex.join((runbook.name, *words, *accepts))}"
