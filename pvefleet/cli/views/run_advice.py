"""Print the end of a run's summary: the operator's options, and one ``next:`` line."""

from __future__ import annotations

from dataclasses import replace

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import print_advice, print_next_steps
from pvefleet.cli.views.output import PARENT_CLUSTER
from pvefleet.core.advice import Fix, NextStepKind, run_next, task_of
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.reports.runs import RunReport, RunState, ShownRun


def is_resumed_by_runbook(report: RunReport) -> bool:
    """Check that the run is a step of a runbook, and that resuming the runbook does what the run advises.

    A runbook resumes no run of another cluster, and passes on only the operator's consent.
    """
    if PARENT_CLUSTER.get() != report.cluster or isinstance(report, ShownRun):
        return False
    arguments = report.next_command.arguments if isinstance(report.next_command, TaskCall) else ()
    options = {argument for argument in arguments if argument.startswith("--")}
    return arguments[:2] == ("run.resume", report.id) and options <= {"--yes", "--confirm"}


def print_run_advice(report: RunReport, console: Console) -> None:
    """Print the advice. The next command is the last line, below the sentence that introduces it."""
    in_runbook = is_resumed_by_runbook(report)
    introductions = [step for step in report.advice if step.command and step.command == report.next_command]
    for step in report.advice:
        is_left_to_runbook = in_runbook and not step.condition and step.task in ("run.clean", "run.undo")
        # The runbook asks for the confirmation text itself, when it resumes the run.
        is_left_to_runbook |= in_runbook and step.task == "run.resume" and "--confirm" in step.arguments
        if step not in introductions and not is_left_to_runbook:
            print_advice("- ", step, console)
    for step in introductions:
        if step.sentence and (step.condition or step.task != "run.resume"):
            print_advice("- ", (replace(step, command="") if in_runbook else step).sentence, console)
    if not in_runbook:
        print_next_steps(_next_step(report), console)
    is_reverted = report.state is RunState.UNDONE and not (report.not_undone or report.notes)
    is_complete = report.state is RunState.DONE or is_reverted
    if is_complete and not (report.next or report.left) and PARENT_CLUSTER.get() is None:
        console.print(Text("Nothing is left to do.", "good"))


def _next_step(report: RunReport) -> Fix:
    """Return the step of the ``next:`` line. A resume that needs a manual repair first says so in that line."""
    steps = run_next(report.next_command)
    repairs = [step for step in report.advice if step.kind is NextStepKind.MANUAL and not step.condition]
    if not (report.failures and repairs and task_of(report.next_command) == "run.resume"):
        return steps
    condition = "After the manual step above" if len(repairs) == 1 else "After the manual steps above"
    return tuple(replace(step, condition=condition) for step in steps)
