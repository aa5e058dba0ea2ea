"""Render a runbook for printing, as Markdown or as one HTML page. Following the printout needs only a root shell."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from html import escape
from itertools import groupby
from typing import Any

from rich.console import Console

from pvefleet.cli.views.findings import Translate
from pvefleet.cli.views.translation import _, translator
from pvefleet.core.formatting import duration
from pvefleet.features.runbooks.filled import Check, Condition, FilledRunbook, FilledStep, NativeCommand
from pvefleet.features.runbooks.plain_text import markdown_parser, strip_markup
from pvefleet.features.runbooks.report import GuestRow, PaperReport
from pvefleet.features.runbooks.shell_quoting import split_comment
from pvefleet.features.runbooks.templates import escape_markdown
from pvefleet.features.runbooks.view import command_line

_INSTRUCTIONS = _(
    "Run each command as root on the node shown in the prompt (`NODE#`). Skip the step if an *Only if* check does not "
    "give the stated result. Stop if a *Before* check does not. Repeat an *After* check until it does, and stop if the "
    "time limit passes. In a result, spacing may differ, and … stands for any text on the same line."
)
_PREMISE = _(
    "If a *Premise* check does not give the stated result, the runbook no longer applies: stop, and do not follow "
    "*Otherwise*. After a break or a decision, repeat the checks of the current step before you type its commands."
)
_STOP = _("Stop if a command prints an error or `STOP`: do not type the next line.")
_SILENT_TEST = re.compile(
    r"&&|(?:^|; )(?:!|test|\[) |\b(?:grep -[a-zA-Z]*q|cmp -s|mountpoint -q|systemctl (?:-q|--quiet))"
)


def print_paper(report: PaperReport, console: Console) -> None:
    """Print the Markdown without wrapping it to the terminal's width."""
    console.out(paper_markdown(report), highlight=False)


def paper_page(report: PaperReport) -> str:
    """Return the runbook as an HTML page. Every printed sheet has a number, and the cluster and title as its header."""
    from pvefleet.cli.views.page import page

    copies = [
        (_css_string(_header(report, copy)), _html("\n\n".join(_copy_blocks(report, copy, translator(copy.language)))))
        for copy in report.copies
    ]
    first = report.copies[0]
    footer = _css_string(strip_markup(translator(first.language)(_STOP)))
    return page("paper.html", language=first.language, title=_header(report, first), copies=copies, footer=footer)


def _header(report: PaperReport, copy: FilledRunbook) -> str:
    """Return the cluster and the title, and the nodes among the parameters that the title does not name."""
    title, names = strip_markup(copy.title), {node.name for node in report.nodes}
    nodes = [setting.value for setting in copy.settings if setting.value in names and setting.value not in title]
    return f"{report.cluster}: {title}" + (f" ({', '.join(nodes)})" if nodes else "")


def _css_string(text: str) -> str:
    return "".join(character if character.isalnum() else f"\\{ord(character):06x}" for character in text)


def _html(markdown: str) -> str:
    """Render Markdown, with each step in an element of its own. A wrapped command has a hanging indent."""
    tokens = markdown_parser().parse(markdown)
    for token in tokens:
        if token.type == "fence":
            lines = "".join(f"<span>{_unbroken_words(line)}</span>" for line in token.content.splitlines())
            token.type, token.content = "html_block", f"<pre>{lines}</pre>\n"
        for code in (child for child in token.children or () if child.type == "code_inline"):
            code.type, code.content = "html_inline", f"<code>{_unbroken_words(code.content)}</code>"
    renderer: Any = markdown_parser().renderer
    html = str(renderer.render(tokens, markdown_parser().options, {}))
    return "<div>" + html.replace("<h2>", '</div>\n<div class="step"><h2>') + "</div>"


def _unbroken_words(command: str) -> str:
    """Return HTML that wraps only at spaces. After a break at a hyphen or slash, a reader would type a space."""
    words = (escape(word) for word in command.split(" "))
    return " ".join(f"<kbd>{word}</kbd>" if re.search(r"[-/|?!}].", word) else word for word in words)


def paper_markdown(report: PaperReport) -> str:
    """Return the Markdown. Each copy of the runbook is self-contained."""
    return "\n\n".join(
        block for copy in report.copies for block in _copy_blocks(report, copy, translator(copy.language))
    )


def _copy_blocks(report: PaperReport, copy: FilledRunbook, translate: Translate) -> Iterator[str]:
    yield f"# {copy.title}"
    yield from _prose(copy.intro)
    heads = ((_("Symptoms:"), copy.when), (_("Impact:"), copy.touches), (_("Duration:"), copy.takes))
    items = [f"- **{translate(label)}** {escape_markdown(text)}" for label, text in heads]
    items += [
        f"- **{escape_markdown(setting.value or setting.name.upper())}**: {escape_markdown(setting.about)}"
        for setting in copy.settings
    ]
    yield "\n".join(items)
    if copy.prerequisites:
        yield _labeled(translate(_("Prerequisites:")))
        yield "\n".join(f"- {text}" for text in copy.prerequisites)
    nodes = [(node.name, node.login, ", ".join(node.links), node.bmc) for node in report.nodes]
    yield _table((translate(_("Node")), "SSH", "corosync", "BMC"), nodes)
    age = translate(
        _("This page shows cluster {cluster} at {time}. Print it again when guests, replicas or addresses change.")
    )
    yield " ".join(
        (escape_markdown(age.format(cluster=report.cluster, time=report.taken_at)), *map(escape_markdown, report.notes))
    )
    yield f"{translate(_INSTRUCTIONS)} {translate(_PREMISE)}"
    yield f"> **{translate(_STOP)}**"
    for step in copy.steps:
        yield from _step_blocks(step, translate)
    if report.guests:
        yield "## " + translate(_("Guests"))
        titles = ("ID", *map(translate, (_("Name"), _("Node"), _("Running"))), "HA", translate(_("Replicas")))
        yield _table(titles, (_guest_row(guest) for guest in report.guests))


def _guest_row(guest: GuestRow) -> tuple[str, ...]:
    return guest.vmid, guest.name, guest.node, "✓" * guest.running, "✓" * guest.ha, ", ".join(guest.replicas)


def _table(titles: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = (titles, ("---",) * len(titles), *(map(escape_markdown, row) for row in rows))
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def _prose(prose: Iterable[str]) -> Iterator[str]:
    for kind, texts in groupby(prose, key=lambda text: text[:2]):
        yield ("\n" if kind in ("- ", "  ") else "\n\n").join(texts)


def _labeled(label: str, *texts: str) -> str:
    return " ".join((f"**{label}**", *texts))


def _fenced(language: str, lines: Iterable[object]) -> str:
    return "\n".join((f"```{language}", *map(str, lines), "```"))


def _line_to_type(command: NativeCommand) -> str:
    """Return the line to type. A line that contains a test can fail without any output, so it prints STOP."""
    line, comment = split_comment(command.line)
    if not _SILENT_TEST.search(line) or line.endswith(("&", ";", "|| echo STOP")):
        return str(command)
    return f"{command.prompt}# {line} || echo STOP{comment}"


def _checks(label: str, conditions: tuple[Condition, ...], translate: Translate) -> Iterator[str]:
    """Yield the conditions, and one line for each command to type with the result to look for."""
    if conditions:
        yield _labeled(label, "; ".join(condition.words for condition in conditions))
        checks = _merged((condition.test.prompt, check) for condition in conditions for check in _checks_of(condition))
        lines = (f"- {_code(f'{node}# {check.command}')} → {_result(check, translate)}" for node, check in checks)
        yield "\n".join(dict.fromkeys(lines))


def _merged(checks: Iterable[tuple[str, Check]]) -> list[tuple[str, Check]]:
    """Merge consecutive checks that look for different texts in the output of one command on one node."""
    merged: list[tuple[str, Check]] = []
    for node, check in checks:
        last = merged[-1][1] if merged and merged[-1][0] == node else None
        if last and last.shows and check.shows and (last.command, last.note) == (check.command, check.note):
            shows, lacks = dict.fromkeys(last.shows + check.shows), dict.fromkeys(last.lacks + check.lacks)
            merged[-1] = node, replace(last, shows=tuple(shows), lacks=tuple(lacks))
        else:
            merged.append((node, check))
    return merged


def _checks_of(condition: Condition) -> tuple[Check, ...]:
    return condition.checks or (Check(f"{condition.test.line} && echo yes || echo no", (("yes",),)),)


def _result(check: Check, translate: Translate) -> str:
    either, both = translate(_("or")), translate(_("and"))
    shows = f", {both} ".join(f" {either} ".join(map(_code, texts)) for texts in check.shows)
    parts = [translate(_("shows {texts}")).format(texts=shows)] if shows else []
    if check.is_silent:
        parts.append(translate(_("prints nothing")))
    elif not (shows or check.note):
        parts.append(translate(_("prints no error")))
    if check.lacks:
        lacks = f" {either} ".join(map(_code, check.lacks))
        parts.append(translate(_("does not show {texts}")).format(texts=lacks))
    return "; ".join((*parts, *filter(None, [check.note])))


def _code(text: str) -> str:
    """Return *text* as inline code."""
    fence = "`" * (1 + max(map(len, re.findall("`+", text)), default=0))
    return f"{fence} {text} {fence}" if "`" in text else f"`{text}`"


def _step_blocks(step: FilledStep, translate: Translate) -> Iterator[str]:
    yield f"## {step.id}. {step.title}"
    if step.follows:
        yield _labeled(translate(_("Only if:")), translate(_("step {number} was done")).format(number=step.follows))
    yield from _checks(translate(_("Only if:")), step.when, translate)
    yield from _prose(step.prose)
    yield from _checks(translate(_("Premise:")), step.further_premise, translate)
    yield from _checks(translate(_("Before:")), step.before, translate)
    if step.ask:
        yield _labeled(translate(_("Decide:")), step.ask, translate(_("If not, skip this step.")))
    if step.human:
        yield _labeled(translate(_("Manual action:")), step.human)
    if step.native:
        yield _labeled(translate(_("Run:")))
        yield _fenced("console", map(_line_to_type, step.native))
    if step.pvefleet:
        yield translate(_("If pvefleet is available, run this instead:"))
        yield _fenced("sh", map(command_line, step.pvefleet))
    if step.expect:
        yield _labeled(translate(_("Expect:")), step.expect)
    yield from _checks(translate(_("After, within {time}:")).format(time=duration(step.within)), step.after, translate)
    if step.otherwise:
        yield _labeled(translate(_("Otherwise:")), step.otherwise)
    yield translate(_("☐ done by ………………… at ………"))
