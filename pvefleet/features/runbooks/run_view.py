"""Print a runbook's progress to stderr. There is no live line, because pvefleet subcommands share the terminal."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import console as console_on
from pvefleet.cli.views.console import print_labeled
from pvefleet.cli.views.present import print_event
from pvefleet.cli.views.prompt import ask_text, ask_yes
from pvefleet.cli.views.run import FAILED, phase_label, print_impact
from pvefleet.cli.views.translation import _, translator
from pvefleet.cli.views.untrusted_text import sanitized
from pvefleet.core.formatting import duration, one_line
from pvefleet.engine.reports.runs import RunEvent
from pvefleet.engine.state_machine import Phase
from pvefleet.features.runbooks.filled import FilledRunbook, FilledStep
from pvefleet.features.runbooks.plain_text import strip_markup
from pvefleet.features.runbooks.view import print_step

_ANSWERS = dict.fromkeys(("y", "yes", "o", "oui"), True) | dict.fromkeys(("n", "no", "non"), False)


@contextmanager
def _console() -> Iterator[Console]:
    """Yield a console on stderr. Output errors must not stop a run, and rich would exit on a closed pipe."""
    with suppress(Exception, SystemExit):
        yield console_on(sys.stderr)


def print_progress(event: RunEvent, as_json: bool, *, introduced: bool = False) -> None:
    """Print an event.

    If its step was *introduced* by :func:`print_current_step`, the result does not repeat the step's title.
    """
    with _console() as console:
        if as_json:
            print_event(event)
            return
        event, prefix = sanitized(event), f"[step {event.number}/{event.count}] "
        if event.event == "begun":
            console.print(Text(f"run {event.run} started"))
        elif event.event == "waiting":
            print_labeled(
                prefix, "", Text(f"waiting up to {duration(event.left or 0)}: {event.why}", "unseen"), console
            )
        elif event.event == "step" and event.phase != Phase.INTENT:
            # The summary, which follows at once, gives the reason for a failure.
            reason = "" if event.phase in FAILED or not event.why else f" ({event.why})"
            result = Text.assemble(phase_label(event.phase), "" if introduced else f": {event.title}", reason)
            print_labeled(prefix, "", result, console)


def print_current_step(step: FilledStep, filled: FilledRunbook) -> None:
    """Print the step that is about to run."""
    with _console() as console:
        console.print()
        prefix = f"[step {step.id}/{len(filled.steps)}] "
        print_step(sanitized(step), prefix, console, translator(filled.language), full=False)


def print_command(line: str) -> None:
    """Print a command that is about to run."""
    with _console() as console:
        console.print(Text(f"> {one_line(line)}", "hint"), soft_wrap=True)


def print_plan_impact(lines: Sequence[str]) -> None:
    """Print the impact of the plan for which the run pauses."""
    with _console() as console:
        print_impact([one_line(line) for line in lines], console)


def print_output(lines: Sequence[str]) -> None:
    """Print the output of a native command."""
    with _console() as console:
        for line in lines:
            console.print(Text(one_line(line.expandtabs())), soft_wrap=True)


def ask_decision(question: str, language: str) -> bool | None:
    """Prompt until the answer is yes, no or empty. Return None for an empty answer."""
    choices = translator(language)(_("[yes/no, or Enter to pause the run]"))
    while (answer := ask_text(f"{strip_markup(question)} {choices} ").lower()) and answer not in _ANSWERS:
        continue
    return _ANSWERS.get(answer)


def ask_step_done(language: str) -> bool:
    """Prompt until the operator confirms that a manual step is done (True) or enters nothing (False)."""
    question = translator(language)(_("Type 'done' when finished, or press Enter to pause the run:"))
    while (answer := ask_text(f"{question} ").lower()) not in ("done", "fait", ""):
        continue
    return bool(answer)


def ask_approval(step: FilledStep, language: str) -> bool:
    """Ask whether the native commands that were shown may be run."""
    nodes = ", ".join(dict.fromkeys(command.node for command in step.native))
    return ask_yes(translator(language)(_("Run these commands on {nodes}?")).format(nodes=nodes))
