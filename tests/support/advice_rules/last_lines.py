"""The rule that the last line of a screen is safe to run without reading the rest."""

from __future__ import annotations

import io
import re
import shlex
from collections.abc import Collection, Iterator
from contextlib import redirect_stderr
from typing import Any

from pvefleet.cli.error_output import report_error
from pvefleet.cli.registry import view_of
from pvefleet.cli.views.present import present
from pvefleet.core.advice import fix_text
from pvefleet.core.errors import PvefleetError
from pvefleet.core.finding import Finding
from pvefleet.core.statements import HOW_VERIFIED
from pvefleet.engine.reports.runs import PlanReport, RunReport
from pvefleet.model.advice import last_line as choice

_ACCEPTS = re.compile(r"--accept[ =]\S+=")
_CONFIRMS = re.compile(r"""--confirm[ =]((?:'[^']*'|"[^"]*"|[^\s'"])+)""")
_STATED_OFF = re.compile(r"(\S+) is off(?:, |$)")
_COLOR = re.compile(r"\x1b\[[0-9;]*m")


def last_line(screen: str) -> str:
    """Return the last line of *screen* that is not empty, without colors."""
    return _COLOR.sub("", screen.rstrip().rpartition("\n")[2])


def line_violations(line: str, confirmable: Collection[str] | None, screen: str = "") -> Iterator[str]:
    """Yield what makes *line* unsafe as a last line.

    Args:
        confirmable: the confirmation texts of the plans that the operator was shown; None if that is unknown.
        screen: the text above the line.
    """
    if _ACCEPTS.search(line):
        yield f"the last line accepts a risk: {line}"
    confirmed = _CONFIRMS.search(line)
    # A command with a placeholder does nothing until the operator has made the statement.
    if confirmable is None or not confirmed or HOW_VERIFIED in line or "does not match" in line:
        return
    (text,) = shlex.split(confirmed[1])
    nodes = _STATED_OFF.findall(text)
    is_shown_as_off = bool(nodes) and f"unreachable nodes are still off: {', '.join(nodes)}" in " ".join(screen.split())
    if text not in confirmable and not is_shown_as_off:
        yield f"the last line confirms a state that was not shown: {line}"


def violations(source: Any) -> Iterator[str]:
    """Yield what would be unsafe about the end of a screen for the finding, error or report *source*."""
    confirmable = confirmable_by(source)
    if command := getattr(source, "next_command", ""):
        yield from line_violations(command, confirmable)
    if isinstance(source, Finding):
        # Any finding can be the one that gives a report its last line.
        steps = choice.last_line([source]) if _mentions_consent(source.fix) else ()
        yield from line_violations(fix_text(steps), ())
    elif isinstance(source, PvefleetError):
        # Whether the plan was shown is checked when the error is printed.
        if _mentions_consent(f"{source.message} {source.hint}"):
            yield from line_violations(last_line(_printed_error(source)), None)
    elif _mentions_consent(fix_text(source.advice)) or (isinstance(source, PlanReport) and source.refusals):
        out = io.StringIO()
        present(source, view_of, out=out)
        yield from line_violations(last_line(out.getvalue()), confirmable)


def confirmable_by(report: Any) -> set[str] | None:
    """Return the confirmation texts whose state *report* shows."""
    if isinstance(report, RunReport):
        return {step.awaits for step in report.steps}
    return {getattr(report, "confirmation", "")}


def _mentions_consent(text: str) -> bool:
    return "--accept" in text or "--confirm" in text


def _printed_error(error: PvefleetError) -> str:
    with redirect_stderr(io.StringIO()) as screen:
        report_error(error)
    return screen.getvalue()
