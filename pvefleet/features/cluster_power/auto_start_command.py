"""``cluster.start --auto``: the agent's one attempt to carry out the start that a shutdown has requested."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from pvefleet.cli.change import ChangeOptions, run_change, run_context_for
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.runs import clean_run
from pvefleet.cli.stored_run import stored_procedure
from pvefleet.core.advice import pvefleet_step, suggest
from pvefleet.core.errors import PvefleetError, Refused, UsageError
from pvefleet.core.node import Node
from pvefleet.core.remote_files import run_script
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import journal_copies
from pvefleet.engine.journal import run_state
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.reports.runs import PlanReport, RunReport, RunState
from pvefleet.facts.runs.last_shutdown import WAIT_REASON_FILE, StartState
from pvefleet.features.cluster_power import cluster_command, shutdown_marker, start_readiness
from pvefleet.features.cluster_power.start_cluster import StartCluster
from pvefleet.model.runs.last_shutdown import MarkedShutdown, marked_shutdown

_OPTIONS = ChangeOptions(yes=True, unattended=True)
_MAX_ATTEMPTS = 3
"""How often a start may be interrupted by a reboot. The guests themselves may be what crashes the node."""
_SECONDS = 15.0


def start_if_requested(fleet: Fleet, options: ChangeOptions, *, discard: bool = False) -> PlanReport | RunReport:
    """Start the cluster if that is requested and the cluster is ready. Otherwise store the reason and raise Refused."""
    if options.plan or options.accept or discard:
        raise UsageError("--auto cannot be combined with --plan, --accept or --discard")
    if not fleet.origin_node:
        raise UsageError(
            "--auto works only on a cluster node",
            hint=pvefleet_step("start the cluster now", TaskCall("cluster.start")),
        )
    try:
        return _start(fleet)
    except PvefleetError as error:
        with suppress(OSError):
            Path(WAIT_REASON_FILE).write_text(f"{' '.join(error.message.split())}\n", encoding="utf-8")
        raise


def _start(fleet: Fleet) -> PlanReport | RunReport:
    cluster = fleet.facts(*start_readiness.READS)
    shutdown = marked_shutdown(cluster)
    if shutdown is None:
        raise Refused("no automatic start is requested")
    known = journal_copies.read_runs(run_context_for(fleet)).runs
    interrupted = _interrupted_start(fleet, known, shutdown)
    _require_open_request(fleet, known, shutdown, is_retry=bool(interrupted))
    recorded = cluster_command.read_last_shutdown(fleet, known)
    if recorded is None or recorded[0].header.id != shutdown.run:
        raise Refused(f"the journal of shutdown {shutdown.run} could not be read")
    start = cluster_command.pending_start(fleet, known, cluster)
    if not (ready := start_readiness.is_ready(cluster, start)).met:
        raise Refused(ready.why)
    if unreadable := [name for name in start.standbys if name not in fleet.standby_names]:
        raise Refused(
            f"the standby {unreadable[0]} may have taken over guests, and the agent has no hosts.toml to check that; "
            "run cluster.start on your workstation"
        )
    if interrupted:
        clean_run(fleet, interrupted, _OPTIONS, ended=True)
    cluster_command.close_shutdown(fleet, *recorded, _OPTIONS)
    return run_change(fleet, replace(start, requires_state=shutdown.state.value), _OPTIONS)


def _require_open_request(fleet: Fleet, known: Sequence[KnownRun], shutdown: MarkedShutdown, *, is_retry: bool) -> None:
    """Raise Refused unless this node may start the cluster. If it never may, update the markers to end its polls."""
    state = shutdown.state
    if state in (StartState.REQUESTED, StartState.STARTING):
        if start_readiness.has_operator_acted(known, shutdown.run):
            state = StartState.CANCELLED
        elif shutdown.is_overdue:
            state = StartState.EXPIRED
    if state is StartState.REQUESTED:
        if still_up := sorted(shutdown.markers.keys() - shutdown.rebooted):
            raise Refused(f"{still_up[0]} has not been powered off and on since the shutdown")
    elif state is not StartState.STARTING:
        _set_state(fleet, fleet.nodes, shutdown, state)
        raise Refused("no automatic start is requested", hint=suggest(TaskCall("cluster.status")))
    elif not is_retry:
        # Another node may still have to retry the start.
        _set_state(fleet, [node for node in fleet.nodes if node.name == fleet.origin_node], shutdown, state)
        raise Refused("cluster.start has already been started", hint=suggest(TaskCall("run.show")))


def _interrupted_start(fleet: Fleet, known: Sequence[KnownRun], shutdown: MarkedShutdown) -> str:
    """Return the ID of the automatic start that this node was executing when it rebooted, if it may be retried."""
    starts = [run for run in known if run.header.procedure == StartCluster.name and run.header.id > shutdown.run]
    if not 0 < len(starts) < _MAX_ATTEMPTS or run_state(starts[0].entries) is not RunState.RUNNING:
        return ""
    procedure, run = stored_procedure(starts[0]), starts[0].header.id
    is_automatic = isinstance(procedure, StartCluster) and procedure.requires_state
    return run if is_automatic and journal_copies.was_killed_locally(run_context_for(fleet).runs_dir, run) else ""


def _set_state(fleet: Fleet, nodes: Sequence[Node], shutdown: MarkedShutdown, state: StartState) -> None:
    script = shutdown_marker.ADVANCE, shutdown.run, state.value
    fleet.fan_out(lambda node: run_script(node, *script, timeout=_SECONDS), nodes=nodes, seconds=_SECONDS)
