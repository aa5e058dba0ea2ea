"""``run.resume ID`` for a run that closed itself after a failure: the change is planned and confirmed again."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from pvefleet.app.change import ChangeOptions, change, site_of
from pvefleet.cluster.run import PlanReport, RunNoteReport, RunReport
from pvefleet.cluster.verdict import first_unmet
from pvefleet.core.errors import Refused
from pvefleet.engine import runs, shown
from pvefleet.engine.copies import KnownRun
from pvefleet.engine.journal import history
from pvefleet.engine.procedure import Procedure
from pvefleet.fleet.fleet import Fleet
from pvefleet.views.present import present_aside


def retry_run(
    fleet: Fleet, failed: KnownRun, procedure: Procedure[Any], options: ChangeOptions
) -> RunReport | RunNoteReport:
    """Start the change of a failed run as a new run, with the same options and accepted risks.

    If no command is left to run, only the failed checks are repeated: a reboot or rollback that has succeeded is not
    made twice, and an empty plan does not count as success while a guest is down.
    """
    header, progress = failed.header, history(failed.entries)
    lanes = runs.lanes_of(header, procedure)
    if not shown.all_commands_succeeded(progress, lanes):
        present_aside(f"run {header.id} failed and is closed; planning the same change again")
        accepts = tuple(f"{risk.code}:{risk.subject}={risk.reason}" for risk in header.accepted)
        report = change(fleet, procedure, replace(options, accept=accepts, one_of_several=True))
        if not isinstance(report, PlanReport):
            return report
    unfinished = [step for lane in lanes for step in lane.steps if step.id not in progress.ended]
    to_check = [step for step in unfinished if step.id in progress.acted or not step.act]
    facts = site_of(fleet, procedure=procedure).observe(procedure.reads.union(*(step.reads for step in to_check)))
    for step in to_check:
        verdict = first_unmet(step.done + step.settled, facts)
        if not verdict.met:
            raise Refused(
                f"run {header.id} has no command left to run, and its step '{step.title}' still fails: {verdict.why}",
                hint=procedure.status_command,
            )
    responded = tuple(node.name for node in facts.responding_nodes)
    return RunNoteReport(header.id, "no command is left to run, and the failed checks pass now", responded, ())
