"""Runbooks on a terminal: their list, one of them, their mistakes, a rehearsal."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Sequence

from rich.console import Console
from rich.text import Text

from pvefleet.core.formatting import count, duration
from pvefleet.core.program import PROGRAM
from pvefleet.runbooks.filled import Condition, FilledStep
from pvefleet.runbooks.plain_text import plain, spans
from pvefleet.runbooks.report import LintReport, RehearsalReport, RunbookListReport, RunbookReport
from pvefleet.views.console import print_led
from pvefleet.views.findings import print_findings
from pvefleet.views.rows import Cell, Column, print_rows
from pvefleet.views.run import FAILED, phase_words
from pvefleet.views.translation import _, translator

Say = Callable[[str], str]
_IN = "    "


def print_list(report: RunbookListReport, console: Console) -> None:
    """Print those that fit with their findings, then a line for each of the others."""
    fitting = [one for one in report.runbooks if one.fits]
    for one in fitting:
        print_led(f"{one.name}: ", "title", Text(one.when), console)
        more = f", and {len(one.fits) - 1} more" if one.fits[1:] else ""
        print_led("  matches: ", "warn", Text(f"{one.fits[0]}{more}"), console)
        print_led("  ", "", Text(one.command, "hint"), console)
    others = [one for one in report.runbooks if not one.fits]
    if fitting:
        # What fits stays on the screen.
        console.print()
        print_led("other runbooks: ", "title", Text(", ".join(one.name for one in others), "unseen"), console)
    else:
        rows: list[list[Cell]] = [[one.name, one.takes, one.when] for one in others]
        print_rows([Column("RUNBOOK"), Column("DURATION", gives=1, drops=True), Column("WHEN")], rows, console)
    for line in report.unreadable:
        print_led("invalid runbook: ", "bad", Text(line), console)


def marked(text: str, style: str = "") -> Text:
    """Return a line of Markdown, its code in colour."""
    return Text.assemble(*((part, "hint" if is_code else style) for part, is_code in spans(text)))


def command_line(words: Sequence[str]) -> str:
    """Return a command of ours as it is typed."""
    return f"{PROGRAM} {shlex.join(words)}"


def _print_prose(prose: Sequence[str], lead: str, console: Console) -> None:
    for text in prose:
        if text.startswith("    "):
            console.print(Text(f"{lead}{text}", "unseen"), soft_wrap=True)
        elif text.startswith(("- ", "> ")):
            print_led(f"{lead}{text[:2]}", "warn" if text[0] == ">" else "", marked(text[2:]), console)
        else:
            print_led(lead, "", marked(text), console)


def print_step(step: FilledStep, lead: str, console: Console, say: Say, *, whole: bool, tests: bool = False) -> None:
    """Print a step; unless *whole*, without the commands that are shown when they are given, or stand for ours.

    With *tests*, also print the command that tests each condition.
    """

    def line(label: str, text: Text, style: str = "unseen") -> None:
        print_led(f"{_IN}{say(label)} ", style, text, console)

    def conditions(label: str, some: Sequence[Condition]) -> None:
        if some:
            line(label, Text("; ").join(marked(one.words) for one in some))
        for condition in some if tests else ():
            console.print(Text(f"{_IN}  {condition.test}", "hint"), soft_wrap=True)

    print_led(lead, "title", marked(step.title, "title"), console)
    if whole and step.follows:
        line(_("Only if:"), Text(say(_("step {number} was done")).format(number=step.follows)))
    conditions(_("Only if:"), step.when if whole else ())
    _print_prose(step.prose, _IN, console)
    conditions(_("Before:"), step.before)
    if step.ask and whole:
        line(_("Decide:"), marked(step.ask), "warn")
    if step.human:
        line(_("Manual action:"), marked(step.human), "warn")
    # Commands are for pasting: they stay on one line.
    for words in step.ours if whole else ():
        console.print(Text(f"{_IN}$ {command_line(words)}", "hint"), soft_wrap=True)
    for command in step.native if whole or not step.ours else ():
        console.print(Text(f"{_IN}{command}", "unseen" if step.ours else "hint"), soft_wrap=True)
    conditions(_("After:"), step.after)


def print_runbook(report: RunbookReport, console: Console) -> None:
    """Print what it is for and may cost, its steps, and last what runs it."""
    runbook = report.runbook
    say = translator(runbook.language)
    console.print(Text.assemble(marked(runbook.title, "title"), f" ({report.cluster})"))
    if report.file:
        console.print(Text(f"custom runbook: {report.file}", "warn"), soft_wrap=True)
    _print_prose(runbook.intro, "", console)
    for label, text in ((_("When:"), runbook.when), (_("Impact:"), runbook.touches), (_("Duration:"), runbook.takes)):
        print_led(f"{say(label)} ", "title", Text(text), console)
    for one in runbook.settings:
        print_led(f"{one.name} = {one.value or one.name.upper()}: ", "title", Text(one.about), console)
    for step in runbook.steps:
        if report.brief:
            perhaps = say(_(" (if needed)")) if step.when or step.follows or step.ask else ""
            by_hand = say(_(" (manual)")) if step.human else ""
            print_led(
                f"{step.id:>4}. ", "title", Text.assemble(plain(step.title), (by_hand + perhaps, "unseen")), console
            )
        else:
            console.print()
            print_step(step, f"{step.id}. ", console, say, whole=True, tests=bool(report.file))
    console.print()
    for finding in report.findings:
        print_led("matches: ", "warn", Text(finding.message), console)
    for note in report.notes:
        print_led("note: ", "warn", Text(note), console)
    if report.refusal:
        print_led("refused: ", "bad", Text(report.refusal), console)
    elif report.next_command:
        print_led("next: ", "hint", Text(report.next_command), console)


def print_lint(report: LintReport, console: Console) -> None:
    """Print each mistake on a line that an editor can go by."""
    for mistake in report.mistakes:
        console.print(Text(mistake), soft_wrap=True)
    for note in report.notes:
        print_led("note: ", "warn", Text(note), console)
    found = count(len(report.mistakes), "error") if report.mistakes else "no errors"
    console.print(
        Text(
            f"checked {count(report.files, 'file')} for {report.cluster}: {found}", "bad" if report.mistakes else "good"
        )
    )


def print_rehearsal(report: RehearsalReport, console: Console) -> None:
    """Print each step with its time, in what the lab was another, and last how it has ended."""
    rows: list[list[Cell]] = [
        [str(number), "" if one.seconds is None else duration(one.seconds), phase_words(one.phase), one.title]
        for number, one in enumerate(report.steps, 1)
    ]
    columns = [Column("", right=True), Column("DURATION", right=True), Column("RESULT"), Column("STEP")]
    print_rows(columns, rows, console)
    for line in report.unlike:
        print_led("lab difference: ", "unseen", Text(line, "unseen"), console)
    print_findings(report.findings, console, well="")
    for one in (one for one in report.steps if one.phase in FAILED):
        print_led(f"{phase_words(one.phase)[0]}: ", "bad", Text(f"{one.title}: {one.why}"), console)
    what = " ".join((report.runbook, *report.settings))
    word, style = ("rehearsal failed: ", "bad") if report.exit_code else ("rehearsal passed: ", "good")
    print_led(word, style, Text(f"{what}, in {duration(report.seconds)} on a lab modeled on {report.cluster}"), console)
