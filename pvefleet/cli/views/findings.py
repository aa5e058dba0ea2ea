"""Print findings, most severe first, each with its evidence and its fix."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import (
    indented,
    print_command,
    print_hidden_columns,
    print_labeled,
    record_shown_fix,
    shows_all_columns,
)
from pvefleet.cli.views.finding_groups import MAX_EVIDENCE_LINES, group_findings
from pvefleet.cli.views.translation import _
from pvefleet.core.advice import fix_parts
from pvefleet.core.finding import Finding, Severity
from pvefleet.core.findings.catalogue import kind_by_code
from pvefleet.core.formatting import count

Translate = Callable[[str], str]

STYLE = {Severity.CRITICAL: "bad", Severity.WARNING: "warn", Severity.INFO: "hint"}
_INDENT = 10
_LONG_COMMAND = re.compile(r"command '(?:set -o pipefail && )?(\S+) .{60,}'(?= failed)")
"""Proxmox VE quotes the whole command line in an error."""
_KINDS = {Severity.CRITICAL: _("critical finding"), Severity.WARNING: _("warning"), Severity.INFO: _("note")}


def print_findings(findings: Sequence[Finding], console: Console, *, if_none: str, translate: Translate = _) -> None:
    """Print the findings in order, merging similar findings. If there are none, print *if_none* unless it is empty.

    *translate* translates English text into the operator's language. Evidence is not translated.
    """
    if print_hidden_columns(console):
        console.print()
    if not findings:
        if if_none:
            console.print(Text(if_none, "good"))
        return
    by_severity = Counter(finding.severity for finding in findings)
    parts = (
        count(by_severity[severity], translate(word)) for severity, word in _KINDS.items() if by_severity[severity]
    )
    console.print(Text(", ".join(parts), "title"))
    for group in group_findings([translated(group, translate) for group in findings], translate):
        _print(group.finding, console, translate)


def print_worst_again(findings: Sequence[Finding], console: Console) -> None:
    """Repeat the first finding with its first evidence, which is the cause if one is known."""
    worst = group_findings(findings)[0].finding
    _print(replace(worst, evidence=worst.evidence[:1]).with_advice(()), console, _)


def translated(finding: Finding, translate: Translate) -> Finding:
    """Translate a finding, as far as translations exist."""
    kind = kind_by_code(finding.code)
    finding = kind.translate_fix(finding, translate)
    if (name := translate(kind.name)) != kind.name:
        finding = replace(finding, message=f"{finding.subject} : {name}", evidence=(finding.message, *finding.evidence))
    return finding


def _print(finding: Finding, console: Console, translate: Translate) -> None:
    text = Text.assemble(finding.message, (f"  [{finding.code}]", "unseen"))
    print_labeled(f"{finding.severity.value.upper():<{_INDENT}}", STYLE[finding.severity], text, console)
    limit = MAX_EVIDENCE_LINES + len(finding.suspects)
    shown = str if shows_all_columns(console) else partial(_LONG_COMMAND.sub, r"command '\1 …'")
    below = [Text(shown(line), "" if line in finding.suspects else "unseen") for line in finding.evidence[:limit]]
    if len(finding.evidence) > limit:
        rest = translate(_("and {number} more: --json shows all")).format(number=len(finding.evidence) - limit)
        below.append(Text(rest, "unseen"))
    for line in below:
        console.print(indented(line, _INDENT))
    if kind_by_code(finding.code).routine and finding.severity is Severity.INFO and not shows_all_columns(console):
        return
    record_shown_fix(console, finding.advice, finding.code)
    for number, (part, is_command) in enumerate(fix_parts(finding.advice)):
        label = Text(translate(_("fix: ")) if number == 0 else "", "hint")
        if is_command:
            print_command(part, console, lead=" " * _INDENT + (label.plain or "  "))
        else:
            console.print(indented(label + Text(part), _INDENT))
