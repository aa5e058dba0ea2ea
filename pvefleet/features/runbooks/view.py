"""Terminal output of ``runbook.list``, ``runbook.show``, ``runbook.lint`` and ``runbook.rehearse``."""

from __future__ import annotations

from collections.abc import Sequence

from rich.console import Console
from rich.padding import Padding
from rich.text import Text

from pvefleet.cli.views.console import print_labeled, print_message, print_next_steps, table
from pvefleet.cli.views.findings import Translate, print_findings
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.cli.views.run import FAILED, phase_label
from pvefleet.cli.views.translation import _, translator
from pvefleet.core.advice import run_next
from pvefleet.core.formatting import count, duration
from pvefleet.core.task_call import TaskCall
from pvefleet.features.runbooks.filled import Condition, FilledStep
from pvefleet.features.runbooks.plain_text import spans, strip_markup, table_cells
from pvefleet.features.runbooks.report import LintReport, RehearsalReport, RunbookListReport, RunbookReport

_INDENT = "    "


def print_list(report: RunbookListReport, console: Console) -> None:
    """Print the matching runbooks with their findings, then the other runbooks."""
    fitting = [runbook for runbook in report.runbooks if runbook.fits]
    for runbook in fitting:
        print_labeled(f"{runbook.name}: ", "title", Text(runbook.when), console)
        more = f", and {len(runbook.fits) - 1} more" if runbook.fits[1:] else ""
        print_labeled("  matches: ", "warn", Text(f"{runbook.fits[0]}{more}"), console)
        console.print(Text(f"  {runbook.command}", "hint"), soft_wrap=True)
    others = [runbook for runbook in report.runbooks if not runbook.fits]
    if fitting:
        # List only the names, so that the matching runbooks stay on the screen.
        console.print()
        print_labeled(
            "other runbooks: ", "title", Text(", ".join(runbook.name for runbook in others), "unseen"), console
        )
    else:
        rows: list[list[Cell]] = [[runbook.name, runbook.takes, runbook.when] for runbook in others]
        print_rows(
            [Column("RUNBOOK"), Column("DURATION", shrink_order=1, hide_if_cut=True), Column("WHEN")], rows, console
        )
    for line in report.unreadable:
        print_labeled("invalid runbook: ", "bad", Text(line), console)


def highlighted(text: str, style: str = "") -> Text:
    """Return a line of Markdown as rich text, with inline code highlighted."""
    return Text.assemble(*((part, "hint" if is_code else style) for part, is_code in spans(text)))


def command_line(arguments: Sequence[str]) -> str:
    """Return a pvefleet command line as the operator would type it."""
    return TaskCall("", *arguments)


def _print_prose(prose: Sequence[str], prefix: str, console: Console) -> None:
    for text in prose:
        if rows := table_cells(text):
            _print_table(rows, len(prefix), console)
        elif "\n" in text:
            _print_prose(text.splitlines(), prefix, console)
        elif text.startswith("    "):
            console.print(Text(f"{prefix}{text}", "unseen"), soft_wrap=True)
        elif text.startswith(("- ", "> ")):
            print_labeled(f"{prefix}{text[:2]}", "warn" if text[0] == ">" else "", highlighted(text[2:]), console)
        else:
            print_labeled(prefix, "", highlighted(text), console)


def _print_table(rows: Sequence[Sequence[str]], indent: int, console: Console) -> None:
    grid = table(*(strip_markup(heading) for heading in rows[0]))
    for column in grid.columns:
        column.header, column.no_wrap, column.overflow = Text(str(column.header)), False, "fold"
    for row in rows[1:]:
        grid.add_row(*map(highlighted, row))
    console.print(Padding(grid, (0, 0, 0, indent), expand=False))


def print_step(
    step: FilledStep, prefix: str, console: Console, translate: Translate, *, full: bool, tests: bool = False
) -> None:
    """Print a step. With *tests*, also print the command that tests each condition.

    Unless *full* is set, omit what a run has already decided or shows later: the ``if`` conditions, the question, the
    pvefleet commands, what to do after a failure, and the native commands that these replace.
    """

    def line(label: str, text: Text, style: str = "unseen") -> None:
        print_labeled(f"{_INDENT}{translate(label)} ", style, text, console)

    def conditions(label: str, some: Sequence[Condition]) -> None:
        if some:
            line(label, Text("; ").join(highlighted(condition.words) for condition in some))
        for condition in some if tests else ():
            for command in [check.command for check in condition.checks] or [condition.test.line]:
                console.print(Text(f"{_INDENT}  {condition.test.prompt}# {command}", "hint"), soft_wrap=True)

    print_labeled(prefix, "title", highlighted(step.title, "title"), console)
    if full and step.follows:
        line(_("Only if:"), Text(translate(_("step {number} was done")).format(number=step.follows)))
    conditions(_("Only if:"), step.when if full else ())
    _print_prose(step.prose, _INDENT, console)
    conditions(_("Premise:"), step.further_premise if full else ())
    conditions(_("Before:"), step.before)
    if step.ask and full:
        line(_("Decide:"), highlighted(step.ask), "warn")
    if step.human:
        line(_("Manual action:"), highlighted(step.human), "warn")
    # Commands are not wrapped, so that they can be pasted.
    for words in step.pvefleet if full else ():
        console.print(Text(f"{_INDENT}$ {command_line(words)}", "hint"), soft_wrap=True)
    if full and step.pvefleet and step.native:
        console.print(Text(_INDENT + translate(_("Without pvefleet:")), "unseen"))
    for command in step.native if full or not step.pvefleet else ():
        console.print(Text(f"{_INDENT}{command}", "unseen" if step.pvefleet else "hint"), soft_wrap=True)
    if step.expect:
        line(_("Expect:"), highlighted(step.expect))
    conditions(_("After:"), step.after)
    if step.otherwise and full:
        line(_("Otherwise:"), highlighted(step.otherwise))


def print_runbook(report: RunbookReport, console: Console) -> None:
    """Print a runbook's purpose, impact and steps, and finally the command that runs it."""
    runbook = report.runbook
    say = translator(runbook.language)
    console.print(Text.assemble(highlighted(runbook.title, "title"), f" ({report.cluster})"))
    if report.file:
        console.print(Text(f"custom runbook: {report.file}", "warn"), soft_wrap=True)
    _print_prose(runbook.intro, "", console)
    for label, text in (
        (_("Symptoms:"), runbook.when),
        (_("Impact:"), runbook.touches),
        (_("Duration:"), runbook.takes),
    ):
        print_labeled(f"{say(label)} ", "title", Text(text), console)
    if runbook.prerequisites:
        console.print(Text(say(_("Prerequisites:")), "title"))
        _print_prose([f"- {text}" for text in runbook.prerequisites], "", console)
    for setting in runbook.settings:
        print_labeled(
            f"{setting.name} = {setting.value or setting.name.upper()}: ", "title", Text(setting.about), console
        )
    for step in runbook.steps:
        if report.brief:
            optional = say(_(" (if needed)")) if step.when or step.follows or step.ask else ""
            manual = say(_(" (manual)")) if step.human else ""
            print_labeled(
                f"{step.id:>4}. ",
                "title",
                Text.assemble(strip_markup(step.title), (manual + optional, "unseen")),
                console,
            )
        else:
            console.print()
            print_step(step, f"{step.id}. ", console, say, full=True, tests=bool(report.file))
    console.print()
    for finding in report.findings:
        print_labeled("matches: ", "warn", Text(finding.message), console)
    for note in report.notes:
        print_message("note: ", "warn", Text(note), console)
    if report.refusal:
        print_labeled("refused: ", "bad", Text(report.refusal), console)
    elif report.next_command:
        print_next_steps(run_next(report.next_command), console)


def print_lint(report: LintReport, console: Console) -> None:
    """Print each error on one line, in a form that an editor can use to find the location."""
    for mistake in report.mistakes:
        console.print(Text(mistake), soft_wrap=True)
    for note in report.notes:
        print_message("note: ", "warn", Text(note), console)
    errors = count(len(report.mistakes), "error") if report.mistakes else "no errors"
    console.print(
        Text(
            f"checked {count(report.files, 'file')} for {report.cluster}: {errors}",
            "bad" if report.mistakes else "good",
        )
    )


def print_rehearsal(report: RehearsalReport, console: Console) -> None:
    """Print each step with its duration, the lab's differences from the cluster, and finally the result."""
    rows: list[list[Cell]] = [
        [str(number), "" if step.seconds is None else duration(step.seconds), phase_label(step.phase), step.title]
        for number, step in enumerate(report.steps, 1)
    ]
    columns = [Column("", right=True), Column("DURATION", right=True), Column("RESULT"), Column("STEP")]
    print_rows(columns, rows, console)
    for line in report.unlike:
        print_labeled("lab difference: ", "unseen", Text(line, "unseen"), console)
    print_findings(report.findings, console, if_none="")
    for step in (step for step in report.steps if step.phase in FAILED):
        print_labeled(f"{phase_label(step.phase)[0]}: ", "bad", Text(f"{step.title}: {step.why}"), console)
    subject = " ".join((report.runbook, *report.settings))
    label, style = ("rehearsal failed: ", "bad") if report.exit_code else ("rehearsal passed: ", "good")
    print_labeled(
        label, style, Text(f"{subject}, in {duration(report.seconds)} on a lab modeled on {report.cluster}"), console
    )
