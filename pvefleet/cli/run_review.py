"""Show what a resume, undo or abort would do to the present cluster, and obtain the consent to that."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Any

from pvefleet.cli.change import ChangeOptions
from pvefleet.cli.consent import confirm_plan, require_consent
from pvefleet.cli.registry import view_of
from pvefleet.cli.stored_run import stored_procedure, stored_summary
from pvefleet.cli.views.present import present_plan
from pvefleet.cli.views.run import print_impact
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.formatting import count, in_parentheses, listed, selector_for
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import planning, run_report, runs
from pvefleet.engine.journal import step_history
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.object_states import runs_on_any_node
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import PlanReport, RunState
from pvefleet.engine.review import Review
from pvefleet.engine.targets import Access, Target
from pvefleet.model.runs.fired_timers import closing_fix
from pvefleet.transport.environment import Environment

_VERBS = {RunState.DONE: "resume", RunState.UNDONE: "undo", RunState.CLEANED: "abort"}
COMMANDS = {RunState.DONE: "run.resume", RunState.UNDONE: "run.undo", RunState.CLEANED: "run.clean --run"}
"""The command that makes an attempt with this goal."""
_LINES_SHOWN = 5


def plan_of_review(run: KnownRun, procedure: Procedure[Any], review: Review) -> PlanReport:
    """Return the remaining steps of *run* and their present impact as a plan."""
    header, is_resume = run.header, review.goal is RunState.DONE
    # Independent lanes go on without the blocked ones, and so does a revert.
    refusals = tuple(
        f"cannot {step.title}: {why}" for step, why in review.blocked if is_resume and procedure.traits.stops_all
    )
    original = procedure.confirmation(run_report.premise_of(header, procedure)).text if is_resume else ""
    confirmation = (original or discard_text(review.changed)) if review.new_losses else ""
    abort = pvefleet_step(
        f"{'restore the effect of that step and resume again, or ' if review.lapsed else ''}abort the run and repeat "
        f"{header.procedure} if it is still needed",
        TaskCall("run.clean --run", header.id),
    )
    if run.fired_timers:
        abort = next(step for step in closing_fix(header.id, run.fired_timers) if step.task != "run.resume")
    return PlanReport(
        cluster=header.cluster,
        procedure=TaskCall(COMMANDS[review.goal]).task,
        steps=tuple(planning.planned_step(step, lane) for lane, step in review.remaining),
        findings=(),
        accepted=(),
        refusals=refusals,
        confirmation=confirmation,
        summary=f"{_VERBS[review.goal]} run {header.id} ({stored_summary(run, procedure)})",
        idle=f"no command is left to run, so this only checks and closes run {header.id}",
        next_command=abort.command if refusals else "",
        impact=() if refusals else tuple(_impact(run, procedure, review)),
        advice=(abort,) if refusals else (),
    )


def discard_text(targets: Iterable[Target]) -> str:
    """Return the confirmation text for discarding changed objects, if the procedure has no text of its own."""
    vmids = sorted({target.vmid for target in targets})
    guests = selector_for(vmids) if len(vmids) <= _LINES_SHOWN else count(len(vmids), "guest")
    return f"discard changes to {guests or 'all guests'}"


def with_command_to_apply(plan: PlanReport, run: str, goal: RunState) -> PlanReport:
    """Return the result of ``--plan``, which ends with the command that carries the plan out."""
    return plan if plan.refusals else replace(plan, next_command=TaskCall(COMMANDS[goal], run))


def obtain_consent(
    run: KnownRun, plan: PlanReport, review: Review, options: ChangeOptions, environment: Environment
) -> None:
    """Show *plan*, and raise Refused unless it can run and the operator agrees."""
    if plan.refusals:
        raise Refused(f"refused, no changes were made: {plan.refusals[0]}", hint=plan.advice)
    if not (options.as_json or options.quiet or options.unattended):
        present_plan(plan, view_of)
    elif environment.interactive and not (options.confirm if plan.confirmation else options.yes):
        present_plan(plan.impact, lambda _lines: print_impact)
    header = run.header
    if not plan.confirmation:
        which = f"run {header.id} of {header.owner}{in_parentheses(header.cluster)}"
        question = f"{_VERBS[review.goal].capitalize()} {which}: {stored_summary(run, stored_procedure(run))}?"
        require_consent(question, yes=options.yes, environment=environment)
    elif not (options.confirm or environment.interactive):
        command = TaskCall(COMMANDS[review.goal], header.id, "--confirm", plan.confirmation)
        raise Refused(
            f"a new confirmation is required, no changes were made: {review.new_losses[0]}",
            hint=(
                pvefleet_step("confirm the plan", command, condition="To discard that data"),
                pvefleet_step("abort the run", TaskCall("run.clean --run", header.id), condition="To keep it"),
            ),
        )
    else:
        confirm_plan(
            plan,
            yes=options.yes,
            confirm=options.confirm,
            environment=environment,
            is_withheld=options.as_json and bool(options.confirm),
        )


def _impact(run: KnownRun, procedure: Procedure[Any], review: Review) -> Iterator[str]:
    yield from _first(review.notes)
    yield from _first(f"will not {step.title}: {why}" for step, why in (*review.blocked, *review.skipped))
    if review.goal is RunState.UNDONE:
        kept = run_report.irreversible_steps(step_history(run.entries), runs.lanes_of(run.header, procedure))
        if kept:
            yield f"cannot be undone: {run_report.first_titles([step.title for step in kept])}"
    targets = [target for _, step in review.remaining for target in step.targets]
    stopped = {target.vmid for target in targets if target.access is Access.INTERRUPTS}
    if running := sorted(vmid for vmid in stopped if runs_on_any_node(review.facts, vmid)):
        yield f"running guests that are shut down or restarted: {listed(running)}"
    if discarded := list(dict.fromkeys(target.label for target in targets if target.access is Access.DISCARDS)):
        yield f"data is deleted or overwritten: {listed(discarded)}"
        # The procedure's own lines describe the whole change.
        if review.goal is RunState.DONE and procedure.traits.stops_all:
            with contextlib.suppress(Refused, UsageError):
                yield from procedure.impact(run_report.premise_of(run.header, procedure), review.facts)
    yield from _first(review.new_losses)


def _first(lines: Iterable[str]) -> list[str]:
    unique = list(dict.fromkeys(lines))
    return unique[:_LINES_SHOWN] + ([f"and {len(unique) - _LINES_SHOWN} more"] if len(unique) > _LINES_SHOWN else [])
