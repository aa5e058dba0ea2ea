"""Which runbooks fit what is wrong now."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Sequence

from pvefleet.core.finding import Finding
from pvefleet.findings.links import LINK_FLAPPED, RETRANSMITS
from pvefleet.runbooks.filled import Setting
from pvefleet.runbooks.filling import is_for
from pvefleet.runbooks.parameters import Resolved, resolve
from pvefleet.runbooks.report import RunbookRow
from pvefleet.runbooks.runbook import Runbook
from pvefleet.runbooks.templates import Templates

OF_THE_PAST = (LINK_FLAPPED, RETRANSMITS)
"""What tells of the last hour, and not of this minute."""


def fitting(runbook: Runbook, templates: Templates, findings: Sequence[Finding]) -> tuple[Finding, ...]:
    """Return the findings for which a runbook is offered."""
    if not is_for(runbook, templates) or any(one.code.startswith(runbook.unless) for one in findings):
        return ()
    return tuple(one for one in findings if one.code.startswith(runbook.fits))


def row(runbook: Runbook, templates: Templates, findings: Sequence[Finding], *, own: bool) -> tuple[int, RunbookRow]:
    """Return a runbook's row, behind its rank: the place of its first finding, the worst first, the past last."""
    findings = sorted(findings, key=lambda one: one.code in OF_THE_PAST)
    fits = fitting(runbook, templates, findings)
    command = run_line(runbook, resolve(runbook, templates, {}, findings)) if fits else ""
    messages = tuple(one.message for one in fits)
    rank = findings.index(fits[0]) if fits else len(findings)
    return rank, RunbookRow(runbook.name, runbook.when, runbook.touches, runbook.takes, own, messages, command)


def run_line(runbook: Runbook, resolved: Resolved, given: Iterable[str] = ()) -> str:
    """Return the command that runs it: with what is *given*, what findings have said, and what is still to be said."""
    named = {*given, *(one.name for one in runbook.parameters if one.codes)}

    def word(one: Setting) -> str:
        return f"{one.name}={one.value or next(iter(resolved.choices.get(one.name, ())), one.name.upper())}"

    words = (part for one in resolved.settings if one.name in named or not one.value for part in ("--set", word(one)))
    return f"fab runbook.run {shlex.join((runbook.name, *words))}"
