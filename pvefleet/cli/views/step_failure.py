"""Print the native error and the suspects below the line of a failed step."""

from __future__ import annotations

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import print_labeled
from pvefleet.engine.reports.runs import RunReport, RunStep, ShownRun

_INDENT = "  "


def print_failure(report: RunReport, step: RunStep, console: Console) -> None:
    """Print the evidence about *step*. Its raw output is printed by ``run.show``, and if it has no specific error."""
    failure = next((failure for failure in report.failures if failure.step == step.id), None)
    if failure is None:
        return
    if failure.error and failure.error not in step.why:
        source = f" (from {failure.probe.split()[0]} on {failure.probe_node})" if failure.probe else ""
        print_labeled(f"{_INDENT}error: ", "bad", Text.assemble(failure.error, (source, "unseen")), console)
    if len(failure.output) > 1 and (isinstance(report, ShownRun) or not failure.error):
        for line in failure.output:
            print_labeled(f"{_INDENT}output: ", "unseen", Text(line, "unseen"), console)
    first = next(other for other in report.failures if other.suspects == failure.suspects)
    for line in failure.suspects if first is failure else ():
        text = line.lstrip()
        print_labeled(_INDENT + line.removesuffix(text), "", Text(text), console)
    if failure.unread:
        print_labeled(f"{_INDENT}note: ", "warn", Text(failure.unread), console)
