"""Run a change from a timer: wait for other runs, close stale runs, and skip nodes that cannot take part."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from typing import Any

from pvefleet.cli.change import ChangeOptions, ProcedureWithFacts, run_change, run_context_for
from pvefleet.cli.evidence.liveness_monitor import Monitored
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.runs import clean_run, left_nothing_behind
from pvefleet.cli.skipped_node import restrict_to_polled_nodes, skip_unfit_node
from pvefleet.cli.views.present import present_note
from pvefleet.core.errors import NodeUnfit, NotNow
from pvefleet.core.fingerprint import ClusterMatch
from pvefleet.engine import journal_copies
from pvefleet.engine.journal import run_state as state
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import PlanReport, RunReport, RunState

_TIMEOUT = 600.0
"""Seconds to keep retrying a change that is refused for a transient reason, such as another run."""
_RETRY_DELAY = 10.0


def change_unattended(
    fleet: Fleet, request: Procedure[Any] | ProcedureWithFacts | Monitored, options: ChangeOptions
) -> PlanReport | RunReport:
    """Call :func:`run_change` until it is no longer refused for a transient reason. Each retry collects new facts."""
    name = (request.procedure if isinstance(request, ProcedureWithFacts | Monitored) else request).name
    fleet = restrict_to_polled_nodes(fleet, request.poll.facts) if isinstance(request, ProcedureWithFacts) else fleet
    deadline = fleet.environment.monotonic() + _TIMEOUT
    closed: list[str] = []
    while True:
        try:
            return run_change(fleet, request, options)
        except NodeUnfit as unfit:
            fleet = skip_unfit_node(fleet, unfit)
        except NotNow:
            if run := close_stale_run(fleet, name, options, skip=closed):
                closed.append(run)
            elif fleet.environment.monotonic() >= deadline:
                raise
            else:
                fleet.environment.pause(_RETRY_DELAY)
        request = request.procedure if isinstance(request, ProcedureWithFacts) else request


def close_stale_run(fleet: Fleet, name: str, options: ChangeOptions, *, skip: Collection[str] = ()) -> str:
    """Close one abandoned run that blocks the cluster needlessly. Return its ID, or an empty string if there is none.

    A run of this cluster is stale in two cases:

    * It is a run of the procedure *name* whose process on this workstation was killed. No operator is present to close
      it, so one reboot would block all later timer runs. Its started steps have ended on the nodes, and the new run
      performs the remaining steps.
    * It was killed, has stopped or is stuck, and has left nothing behind.

    The runs in *skip* were tried before and are ignored.
    """
    context = run_context_for(fleet)
    known = journal_copies.read_runs(context)
    for candidate in known.runs:
        run_id, run_state = candidate.header.id, state(candidate.entries)
        if run_id in skip or candidate.judgement.match is not ClusterMatch.SAME:
            continue
        killed = run_state is RunState.RUNNING and journal_copies.was_killed_locally(context.runs_dir, run_id)
        same_procedure = killed and candidate.header.procedure == name
        ended = killed or run_state in (RunState.STUCK, RunState.STOPPED)
        if same_procedure or (ended and left_nothing_behind(candidate)):
            clean_run(fleet, run_id, replace(options, yes=True), ended=True)
            present_note(f"closed interrupted run {run_id}")
            return run_id
    return ""
