"""``run.resume ID`` for a run that closed itself after a failure: the change is planned and confirmed again."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import fields, replace
from functools import partial
from typing import Any

from pvefleet.cli.change import ChangeOptions, run_change, run_context_for
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.run_review import discard_text
from pvefleet.cli.views.present import present_note
from pvefleet.core.advice import pvefleet_step, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.formatting import selector_for
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import run_report, runs
from pvefleet.engine.demands import poll_for
from pvefleet.engine.journal import step_history
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.lanes import Lane, steps_of
from pvefleet.engine.object_states import targets_of
from pvefleet.engine.planning import Planned, plan_reads
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import PlanReport, RunNoteReport, RunReport, RunState
from pvefleet.engine.review import Review
from pvefleet.engine.steps import DecisionStep, VerificationStep
from pvefleet.engine.targets import Access
from pvefleet.model.verdict import first_unmet


def retry_run(
    fleet: Fleet, failed: KnownRun, procedure: Procedure[Any], options: ChangeOptions
) -> RunReport | RunNoteReport | PlanReport:
    """Start the change of a failed run as a new run, with the same options and accepted risks.

    The new run covers the guests that the failed run has not finished, whatever its selector matches by now.

    If no command is left to run, only the failed checks are repeated: a reboot or rollback that has succeeded is not
    made twice, and an empty plan does not count as success while a guest is down.
    """
    header, progress = failed.header, step_history(failed.entries)
    lanes = runs.lanes_of(header, procedure)
    if not run_report.all_commands_succeeded(progress, lanes):
        present_note(f"run {header.id} failed and is closed; planning the same change again")
        accepts = tuple(f"{risk.code}:{risk.subject}={risk.reason}" for risk in header.accepted)
        review = runs.review(failed, procedure, run_context_for(fleet, procedure=procedure), RunState.DONE)
        report = run_change(
            fleet,
            _for_guests(procedure, _unfinished_guests(failed, lanes, review)),
            replace(options, accept=(*accepts, *options.accept), shared_accepts=True, is_retry=True),
            partial(_with_new_losses, review=review),
        )
        if isinstance(report, RunReport) or (options.plan and (report.steps or report.refusals)):
            return report
        # The review knows which steps were completed manually.
        lanes = review.lanes
    with_goal = (step for step in steps_of(lanes) if not isinstance(step, DecisionStep))
    unfinished = [step for step in with_goal if step.id not in progress.ended]
    to_check = [step for step in unfinished if step.id in progress.acted or isinstance(step, VerificationStep)]
    cluster = poll_for(
        run_context_for(fleet, procedure=procedure).observe,
        [check for step in to_check for check in step.goal],
        plan_reads(procedure),
    )
    for step in to_check:
        verdict = first_unmet(step.goal, cluster)
        if not verdict.met:
            raise Refused(
                f"run {header.id} has no command left to run, and its step '{step.title}' still fails: {verdict.why}",
                hint=suggest(procedure.traits.status_command),
            )
    responded = tuple(node.name for node in cluster.responding_nodes)
    return RunNoteReport(header.id, "no command is left to run, and the failed checks pass now", responded, ())


def _unfinished_guests(failed: KnownRun, lanes: Sequence[Lane], review: Review) -> list[int]:
    """Return the guests of the unfinished steps, except for replaced guests. Raise Refused if only those are left."""
    ended = step_history(failed.entries).ended
    targets = list(targets_of(step for step in steps_of(lanes) if step.id not in ended))
    replaced = {
        target.vmid: why
        for step, target in targets
        if not (target.job or target.access is Access.CREATES or target.key in review.to_be_created)
        and (why := review.expected.why_replaced(review.facts, step, target, must_exist=not target.snapshot))
    }
    vmids = sorted({target.vmid for _, target in targets} - replaced.keys())
    if replaced and not vmids:
        task = failed.header.procedure.split()[0]
        raise Refused(
            f"refused, no changes were made: {next(iter(replaced.values()))}",
            hint=pvefleet_step(
                f"run {failed.header.id} is closed. Run {task} again if it is still needed. List the guests",
                TaskCall("guest.list"),
            ),
        )
    for why in replaced.values():
        present_note(f"{why}, and is left out")
    return vmids


def _for_guests(procedure: Procedure[Any], vmids: Sequence[int]) -> Procedure[Any]:
    """Return *procedure* with *vmids* in place of its selector, and of the selectors of its parts."""
    changes: dict[str, Any] = {}
    for option in fields(procedure) if vmids else ():  # type: ignore[arg-type]
        value = getattr(procedure, option.name)
        if isinstance(value, Procedure):
            changes[option.name] = _for_guests(value, vmids)
        elif isinstance(value, str) and (option.name == "guests" or (option.name == "guest" and len(vmids) == 1)):
            changes[option.name] = selector_for(vmids)
    return replace(procedure, **changes)  # type: ignore[type-var]


def _with_new_losses(planned: Planned, *, review: Review) -> Planned:
    """Require a typed confirmation if the new plan discards anything that the failed run's consent did not cover."""
    unfinished = (step for step in steps_of(review.lanes) if step.id not in review.history.ended)
    covered = {target for _, target in targets_of(unfinished)} - review.changed.keys()
    targets = (target for _, target in targets_of(steps_of(planned.lanes)))
    new = [target for target in targets if target.access is Access.DISCARDS and target not in covered]
    if not new:
        return planned
    reasons = (review.changed.get(target, f"{target.label} was not part of the failed run") for target in new)
    report = planned.report
    report = replace(
        report,
        confirmation=report.confirmation or discard_text(new),
        impact=(*report.impact, next(reasons)) if report.impact else (),
    )
    return replace(planned, report=report)
