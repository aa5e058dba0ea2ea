"""The flow that all wizards share: read the answers, show the plan, confirm once, and run the stages in order."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any, TypeVar

from pvefleet.cli.change import ChangeOptions
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.registry import view_of
from pvefleet.cli.views.present import present_plan
from pvefleet.core.errors import ExitCode, PvefleetError, Refused, UsageError
from pvefleet.engine.reports.runs import PlanReport, RunReport
from pvefleet.features.wizards.cluster_report import WizardReport
from pvefleet.features.wizards.ha_report import HaWizardReport
from pvefleet.features.wizards.questions_view import Prompter
from pvefleet.features.wizards.report import StageOutcome
from pvefleet.transport.toml_file import read_toml
from pvefleet.transport.toml_records import Decoder, errors_in

A = TypeVar("A")
R = TypeVar("R", WizardReport, HaWizardReport)
RunStage = Callable[[Any, ChangeOptions], PlanReport | RunReport]
"""Runs the change of one stage."""

LANGUAGES = ("en", "fr")


def wizard_language(fleet: Fleet, language: str) -> str:
    """Return the wizard's language: *language* if it is given, else the language of the locale."""
    variables = fleet.environment.variables
    locale = next((variables[name] for name in ("LC_ALL", "LC_MESSAGES", "LANG") if variables.get(name)), "")
    chosen = language or ("fr" if locale.startswith("fr") else "en")
    if chosen not in LANGUAGES:
        raise UsageError(f"--language must be {' or '.join(LANGUAGES)}, not {chosen!r}")
    return chosen


def read_answers(fleet: Fleet, file: str, kind: type[A], *, example: str, **usual: object) -> A | None:
    """Return the answers in a TOML file, or None if no file was given and the operator can be prompted.

    *usual* are the defaults of keys that the file may omit, and *example* is the content of a minimal file.
    """
    if not file:
        if fleet.environment.interactive:
            return None
        hint = f"pass --answers FILE, a TOML file with keys such as {example}"
        raise UsageError("the wizard cannot ask questions without a terminal", hint=hint)
    with errors_in(Path(file)):
        return Decoder().decode(usual | read_toml(Path(file)), kind)


def confirm_and_run(report: R, options: ChangeOptions, run_stage: RunStage) -> R:
    """Confirm and run the stages of *report*, and return the report with their outcomes.

    A stage that does not complete stops the later stages. With ``--plan``, or if the plan is refused, nothing runs.
    """
    if options.plan or not report.stages or report.exit_code:
        return report
    if not options.as_json:
        present_plan(report, view_of)
    if not options.yes and not Prompter(report.language).confirm_plan():
        raise Refused("the plan was declined; no changes were made")
    results, code = [], ExitCode.OK
    for planned in report.stages:
        outcome, run, why = StageOutcome.WAITS, "", ""
        if not code:
            outcome, run, why, code = _stage_outcome(
                run_stage, planned.stage, replace(options, yes=True, shared_accepts=True)
            )
        results.append(replace(planned, outcome=outcome, run=run, why=why))
    if code is ExitCode.REFUSED and results[0].outcome is StageOutcome.DONE:
        code = ExitCode.STOPPED_MIDWAY
    return replace(report, stages=tuple(results), exit_code=code)


def _stage_outcome(
    run_stage: RunStage, stage: object, options: ChangeOptions
) -> tuple[StageOutcome, str, str, ExitCode]:
    """Run one stage. Return its outcome, its run id, the reason why it stopped, and its exit code."""
    try:
        run = run_stage(stage, options)
    except (Refused, UsageError) as error:
        return StageOutcome.REFUSED, "", error.message, ExitCode.REFUSED
    except PvefleetError as error:
        return StageOutcome.BROKEN_OFF, "", error.message, error.exit_code
    if not isinstance(run, RunReport):
        # The plan had no steps, so the goal already holds.
        return StageOutcome.DONE, "", "", run.exit_code
    if run.exit_code is ExitCode.OK:
        return StageOutcome.DONE, run.id, "", run.exit_code
    why = next((step.why for step in run.steps if step.phase in ("stuck", "refused", "paused")), "")
    outcome = StageOutcome.REFUSED if run.exit_code is ExitCode.REFUSED else StageOutcome.BROKEN_OFF
    return outcome, run.id, why, run.exit_code
