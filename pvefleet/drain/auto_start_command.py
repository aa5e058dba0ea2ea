"""``cluster.start --auto``: the agent's one attempt to carry out the start that a shutdown has requested."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from pvefleet.app.change import ChangeOptions, run_change, run_context_for
from pvefleet.app.runs import clean_run
from pvefleet.cluster.last_shutdown import MarkedShutdown, marked_shutdown
from pvefleet.cluster.run import PlanReport, RunReport, RunState
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.program import PROGRAM
from pvefleet.drain import cluster_command, shutdown_marker, start_readiness
from pvefleet.drain.emergency.records_command import fetch_records
from pvefleet.engine import journal_copies
from pvefleet.engine.journal import run_state
from pvefleet.facts.last_shutdown import WAIT_REASON_FILE, StartState
from pvefleet.fleet.fleet import Fleet

_OPTIONS = ChangeOptions(yes=True, unattended=True)
_MAX_ATTEMPTS = 3
"""How often a start may be interrupted by a reboot. The guests themselves may be what crashes the node."""
_SECONDS = 15.0


def start_if_requested(fleet: Fleet) -> PlanReport | RunReport:
    """Start the cluster if that is requested and the cluster is ready. Otherwise store the reason and raise Refused."""
    if not fleet.origin_node:
        raise UsageError("--auto works only on a cluster node", hint=f"start the cluster now: {PROGRAM} cluster.start")
    try:
        return _start(fleet)
    except Refused as refused:
        with suppress(OSError):
            Path(WAIT_REASON_FILE).write_text(f"{' '.join(refused.message.split())}\n", encoding="utf-8")
        raise


def _start(fleet: Fleet) -> PlanReport | RunReport:
    facts = fleet.facts(*start_readiness.READS)
    shutdown = marked_shutdown(facts)
    if shutdown is None:
        raise Refused("no automatic start is requested")
    known = journal_copies.read_runs(run_context_for(fleet)).runs
    state = shutdown.state
    if state in (StartState.REQUESTED, StartState.BEGUN):
        if start_readiness.has_operator_acted(known, shutdown.run):
            state = StartState.CANCELLED
        elif shutdown.is_overdue:
            state = StartState.EXPIRED
    if state not in (StartState.REQUESTED, StartState.BEGUN):
        _set_state(fleet, shutdown, state)
        raise Refused("no automatic start is requested", hint=f"{PROGRAM} cluster.status")
    recorded = cluster_command.last_shutdown(known, partial(fetch_records, fleet))
    if recorded is None or recorded[0].header.id != shutdown.run:
        raise Refused(f"the journal of shutdown {shutdown.run} could not be read")
    if state is StartState.REQUESTED and (still_up := sorted(shutdown.markers.keys() - shutdown.rebooted)):
        raise Refused(f"{still_up[0]} has not been powered off and on since the shutdown")
    start = cluster_command.pending_start(fleet, known, facts)
    if not (ready := start_readiness.is_ready(facts, start)).met:
        raise Refused(ready.why)
    if state is StartState.BEGUN:
        _close_interrupted_start(fleet, shutdown)
    cluster_command.close_shutdown(fleet, *recorded, _OPTIONS)
    ran = start_readiness.without_stopped_guests(facts, start.ran or ())
    return run_change(fleet, replace(start, ran=ran, automatic=True), _OPTIONS)


def _close_interrupted_start(fleet: Fleet, shutdown: MarkedShutdown) -> None:
    """Renew the request if this node has rebooted while it was executing the start. Raise Refused in any other case."""
    context = run_context_for(fleet)
    starts = [
        run
        for run in journal_copies.read_runs(context).runs
        if run.header.procedure == "cluster.start" and run.header.id > shutdown.run
    ]
    if not (
        0 < len(starts) < _MAX_ATTEMPTS
        and fleet.origin_node in shutdown.rebooted
        and run_state(starts[0].entries) is RunState.RUNNING
        and journal_copies.was_killed_locally(context.runs_dir, starts[0].header.id)
    ):
        raise Refused("the start has already begun", hint=f"{PROGRAM} run.show")
    clean_run(fleet, starts[0].header.id, _OPTIONS, ended=True)
    _set_state(fleet, shutdown, StartState.REQUESTED)


def _set_state(fleet: Fleet, shutdown: MarkedShutdown, state: StartState) -> None:
    argv = shutdown_marker.advance_argv(shutdown.run, state)
    fleet.fan_out(lambda node: node.run(argv, timeout=_SECONDS), nodes=fleet.nodes, seconds=_SECONDS)
