"""Render a runbook for printing, as Markdown or as one HTML page. Following the printout needs only a root shell."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from html import escape
from itertools import groupby
from typing import Any

from rich.console import Console

from pvefleet.core.formatting import duration
from pvefleet.runbooks.filled import Condition, FilledRunbook, FilledStep, NativeCommand
from pvefleet.runbooks.plain_text import markdown_parser, strip_markup
from pvefleet.runbooks.report import PaperReport
from pvefleet.runbooks.templates import escape_markdown
from pvefleet.runbooks.view import Translate, command_line
from pvefleet.views.translation import _, translator

_INSTRUCTIONS = _(
    "Run each command as root on the node shown in the prompt (`NODE#`). Each test prints yes or no. Skip the step if "
    "an *Only if* test prints no. Stop if a *Before* test prints no. Repeat an *After* test until it prints yes, and "
    "stop if the time limit passes."
)
_STOP = _("Stop if a command prints an error or `STOP`: do not type the next line.")


def print_paper(report: PaperReport, console: Console) -> None:
    """Print the Markdown without wrapping it to the terminal's width."""
    console.out(paper_markdown(report), highlight=False)


def paper_page(report: PaperReport) -> str:
    """Return the runbook as an HTML page. Commands have a hanging indent, so a wrapped command still reads as one."""
    from pvefleet.views.page import page

    tokens = markdown_parser().parse(paper_markdown(report))
    for token in (token for token in tokens if token.type == "fence"):
        lines = "".join(f"<span>{escape(line)}</span>" for line in token.content.splitlines())
        token.type, token.content = "html_block", f"<pre>{lines}</pre>\n"
    renderer: Any = markdown_parser().renderer
    first = report.copies[0]
    html = renderer.render(tokens, markdown_parser().options, {})
    return page(
        "paper.html", language=first.language, title=f"{report.cluster}: {strip_markup(first.title)}", html=html
    )


def paper_markdown(report: PaperReport) -> str:
    """Return the Markdown. Each copy of the runbook is self-contained."""
    return "\n\n".join(
        block for copy in report.copies for block in _copy_blocks(report, copy, translator(copy.language))
    )


def _copy_blocks(report: PaperReport, copy: FilledRunbook, translate: Translate) -> Iterator[str]:
    yield f"# {copy.title}"
    yield from _prose(copy.intro)
    heads = ((_("When:"), copy.when), (_("Impact:"), copy.touches), (_("Duration:"), copy.takes))
    items = [f"- **{translate(label)}** {escape_markdown(text)}" for label, text in heads]
    items += [
        f"- **{escape_markdown(setting.value or setting.name.upper())}**: {escape_markdown(setting.about)}"
        for setting in copy.settings
    ]
    yield "\n".join(items)
    rows: list[tuple[str, ...]] = [(translate(_("Node")), "SSH", "corosync", "BMC"), ("---",) * 4]
    rows += [
        tuple(map(escape_markdown, (node.name, node.login, ", ".join(node.links), node.bmc))) for node in report.nodes
    ]
    yield "\n".join(f"| {' | '.join(row)} |" for row in rows)
    age = translate(
        _("This page shows cluster {cluster} at {time}. Print it again when guests, replicas or addresses change.")
    )
    yield " ".join(
        (escape_markdown(age.format(cluster=report.cluster, time=report.taken_at)), *map(escape_markdown, report.notes))
    )
    yield f"{translate(_INSTRUCTIONS)} {translate(_STOP)}"
    for step in copy.steps:
        yield from _step_blocks(step, translate)


def _prose(prose: Iterable[str]) -> Iterator[str]:
    for kind, texts in groupby(prose, key=lambda text: text[:2]):
        yield ("\n" if kind in ("- ", "  ") else "\n\n").join(texts)


def _labeled(label: str, *texts: str) -> str:
    return " ".join((f"**{label}**", *texts))


def _fenced(language: str, lines: Iterable[object]) -> str:
    return "\n".join((f"```{language}", *map(str, lines), "```"))


def _line_to_type(command: NativeCommand) -> str:
    """Return the line to type. A line that contains a test can fail without any output, so it prints STOP."""
    has_test = " && " in command.line or "grep -q" in command.line
    return f"{command} || echo STOP" if has_test and not command.line.endswith(("&", ";")) else str(command)


def _tests(label: str, conditions: tuple[Condition, ...]) -> Iterator[str]:
    if conditions:
        yield _labeled(label, "; ".join(condition.words for condition in conditions))
        yield _fenced("console", (f"{condition.test} && echo yes || echo no" for condition in conditions))


def _step_blocks(step: FilledStep, translate: Translate) -> Iterator[str]:
    yield f"## {step.id}. {step.title}"
    if step.follows:
        yield _labeled(translate(_("Only if:")), translate(_("step {number} was done")).format(number=step.follows))
    yield from _tests(translate(_("Only if:")), step.when)
    yield from _prose(step.prose)
    yield from _tests(translate(_("Before:")), step.before)
    if step.ask:
        yield _labeled(translate(_("Decide:")), step.ask, translate(_("If not, skip this step.")))
    if step.human:
        yield _labeled(translate(_("Manual action:")), step.human)
    if step.native:
        yield _labeled(translate(_("Run:")))
        yield _fenced("console", map(_line_to_type, step.native))
    if step.ours:
        yield translate(_("If pvefleet is available, run this instead:"))
        yield _fenced("sh", map(command_line, step.ours))
    yield from _tests(translate(_("After, within {time}:")).format(time=duration(step.within)), step.after)
    yield translate(_("☐ done by ………………… at ………"))
