"""What every wizard does: read its answers, show the plan, ask once, and run the commands one after another."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any, TypeVar

from pvefleet.app.change import ChangeOptions
from pvefleet.app.registry import view_of
from pvefleet.cluster.run import PlanReport, RunReport
from pvefleet.core.errors import ExitCode, PvefleetError, Refused, UsageError
from pvefleet.fleet.fleet import Fleet
from pvefleet.fleet.hosts_mistakes import explained
from pvefleet.fleet.hosts_schema import SchemaError, decode_as
from pvefleet.fleet.toml_file import read_toml
from pvefleet.views.present import present_plan
from pvefleet.wizards.cluster_report import WizardReport
from pvefleet.wizards.ha_report import HaWizardReport
from pvefleet.wizards.questions_view import Voice
from pvefleet.wizards.report import StageOutcome

A = TypeVar("A")
R = TypeVar("R", WizardReport, HaWizardReport)
Begin = Callable[[Any, ChangeOptions], PlanReport | RunReport]
"""Makes the change that a stage of the report stands for."""

LANGUAGES = ("en", "fr")


def spoken(fleet: Fleet, language: str) -> str:
    """Return the language to speak: the one asked for, else that of the environment."""
    variables = fleet.environment.variables
    usual = next((variables[name] for name in ("LC_ALL", "LC_MESSAGES", "LANG") if variables.get(name)), "")
    chosen = language or ("fr" if usual.startswith("fr") else "en")
    if chosen not in LANGUAGES:
        raise UsageError(f"--language must be {' or '.join(LANGUAGES)}, not {chosen!r}")
    return chosen


def answers_of(fleet: Fleet, file: str, kind: type[A], *, example: str, **usual: object) -> A | None:
    """Return the answers of a TOML file, or None where there is none, and somebody to ask.

    *usual* are values of keys that the file may leave out; *example* is the content of a minimal file.
    """
    if not file:
        if fleet.environment.interactive:
            return None
        hint = f"pass --answers FILE, a TOML file with keys such as {example}"
        raise UsageError("the wizard cannot ask questions without a terminal", hint=hint)

    def build(table: dict[str, Any]) -> A:
        return decode_as(kind, usual | table)

    table = read_toml(Path(file))
    try:
        return build(table)
    except SchemaError as problem:
        message, hint = explained(Path(file), problem, build)
        raise UsageError(message, hint=hint) from problem


def carried_out(report: R, options: ChangeOptions, begin: Begin) -> R:
    """Do what a report plans, once somebody has agreed, and return it with what became of each stage.

    One that does not get to its end stops the others. A plan that is refused, or only asked for, stays one.
    """
    if options.plan or not report.stages or report.exit_code:
        return report
    if not options.as_json:
        present_plan(report, view_of)
    if not options.yes and not Voice(report.language).agrees():
        raise Refused("the plan was declined; no changes were made")
    results, code = [], ExitCode.OK
    for one in report.stages:
        outcome, run, why = StageOutcome.WAITS, "", ""
        if not code:
            outcome, run, why, code = _ended(begin, one.stage, replace(options, yes=True, one_of_several=True))
        results.append(replace(one, outcome=outcome, run=run, why=why))
    if code is ExitCode.REFUSED and results[0].outcome is StageOutcome.DONE:
        code = ExitCode.STOPPED_MIDWAY
    return replace(report, stages=tuple(results), exit_code=code)


def _ended(begin: Begin, stage: object, options: ChangeOptions) -> tuple[StageOutcome, str, str, ExitCode]:
    """Run one stage; return what became of it, its run, why it stopped, and its exit code."""
    try:
        run = begin(stage, options)
    except (Refused, UsageError) as error:
        return StageOutcome.REFUSED, "", error.message, ExitCode.REFUSED
    except PvefleetError as error:
        return StageOutcome.BROKEN_OFF, "", error.message, error.exit_code
    if not isinstance(run, RunReport):
        # A plan without a step: it is so already.
        return StageOutcome.DONE, "", "", run.exit_code
    if run.exit_code is ExitCode.OK:
        return StageOutcome.DONE, run.id, "", run.exit_code
    why = next((step.why for step in run.steps if step.phase in ("stuck", "refused", "paused")), "")
    outcome = StageOutcome.REFUSED if run.exit_code is ExitCode.REFUSED else StageOutcome.BROKEN_OFF
    return outcome, run.id, why, run.exit_code
