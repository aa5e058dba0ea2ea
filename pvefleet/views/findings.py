"""Print findings, most severe first, each with its evidence and its fix."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace

from rich.console import Console
from rich.text import Text

from pvefleet.core.finding import Finding, Severity, fix_parts
from pvefleet.core.formatting import count
from pvefleet.findings.catalogue import kind_of
from pvefleet.views.alike import MOST_LINES, told
from pvefleet.views.console import indented, print_command, print_led, print_left_out

Say = Callable[[str], str]

STYLE = {Severity.CRITICAL: "bad", Severity.WARNING: "warn", Severity.INFO: "hint"}
_INDENT = 10


def _(text: str) -> str:
    """Mark a text for translation; it is looked up when it is printed."""
    return text


_KINDS = {Severity.CRITICAL: _("critical finding"), Severity.WARNING: _("warning"), Severity.INFO: _("note")}


def print_findings(findings: Sequence[Finding], console: Console, *, well: str, say: Say = _) -> None:
    """Print the findings in order, merging similar findings. If there are none, print *well* unless it is empty.

    *say* translates English text into the operator's language. Evidence is not translated.
    """
    if print_left_out(console):
        console.print()
    if not findings:
        if well:
            console.print(Text(well, "good"))
        return
    by_severity = Counter(finding.severity for finding in findings)
    parts = (count(by_severity[severity], say(word)) for severity, word in _KINDS.items() if by_severity[severity])
    console.print(Text(", ".join(parts), "title"))
    for group in told([_said(group, say) for group in findings], say):
        _print(group.finding, console, say)


def _said(one: Finding, say: Say) -> Finding:
    """Translate a finding, as far as translations exist."""
    kind = kind_of(one.code)
    one = replace(one, fix=kind.retold(say(kind.fix), one.fix))
    if (name := say(kind.name)) != kind.name:
        one = replace(one, message=f"{one.subject} : {name}", evidence=(one.message, *one.evidence))
    return one


def _print(one: Finding, console: Console, say: Say) -> None:
    text = Text.assemble(one.message, (f"  [{one.code}]", "unseen"))
    print_led(f"{one.severity.value.upper():<{_INDENT}}", STYLE[one.severity], text, console)
    below = [Text(line, "unseen") for line in one.evidence[:MOST_LINES]]
    if len(one.evidence) > MOST_LINES:
        rest = say(_("and {number} more: --json shows all")).format(number=len(one.evidence) - MOST_LINES)
        below.append(Text(rest, "unseen"))
    for line in below:
        console.print(indented(line, _INDENT))
    print_fix(one.fix, one.commands, console, lead=say(_("fix: ")), indent=_INDENT)


def print_fix(fix: str, commands: Sequence[str], console: Console, *, lead: str = "fix: ", indent: int = 0) -> None:
    """Print a fix with each of its *commands* on a line of its own."""
    parts = fix_parts(fix, commands)
    for number, (text, is_command) in enumerate(parts):
        label = Text(lead if number == 0 else "", "hint")
        if is_command:
            print_command(text, console, lead=" " * indent + (label.plain or "  "))
        else:
            console.print(indented(label + Text(text), indent))
