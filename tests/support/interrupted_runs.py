"""Resume, undo or clean up an interrupted run from another process, which has only the run journal on the nodes."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from pvefleet.engine import journal_copies, runs
from pvefleet.engine.journal import last_epoch
from pvefleet.engine.reports.runs import RunReport
from pvefleet.engine.run_context import RunContext
from tests.support.in_memory.process import Process
from tests.support.kill_points import ends_closed
from tests.support.sweep_sampling import SWEPT


def open_runs(known: journal_copies.KnownRuns) -> list[journal_copies.KnownRun]:
    """Return the runs that the product considers open, after checking that their journals agree."""
    for run in known.runs:
        closed = ends_closed((entry.step, entry.phase) for entry in run.entries)
        assert run.closed == closed, f"the journal of run {run.header.id} is {'closed' if closed else 'open'}"
    return [run for run in known.runs if not run.closed]


def resume_open_run(
    process: Process, procedure: type[Any], how: Callable[..., RunReport] = runs.resume, *, sweep: str = "resumed"
) -> RunReport | None:
    """Resume, undo or clean up the open run, as the ``run.*`` commands do. Return None if no run is open.

    Args:
        process: a process other than the one that started the run.
        procedure: the class of the procedure.
        how: ``runs.resume``, ``runs.undo`` or ``runs.clean``.
        sweep: the label under which the test summary counts this call.
    """
    context = process.run_context()
    known = journal_copies.read_runs(context)
    if not (unfinished := open_runs(known)):
        return None
    (open_run,) = unfinished
    SWEPT[f"{procedure.name} {sweep}"] += 1
    return _take_up(open_run, known, context, procedure, how)


def undo_finished_run(process: Process, procedure: type[Any]) -> RunReport:
    """Undo the only run of the cluster, as ``run.undo`` does. *procedure* is the class of its procedure."""
    context = process.run_context()
    known = journal_copies.read_runs(context)
    (run,) = known.runs
    return _take_up(run, known, context, procedure, runs.undo)


def _take_up(
    run: journal_copies.KnownRun,
    known: journal_copies.KnownRuns,
    context: RunContext,
    procedure: type[Any],
    how: Callable[..., RunReport],
) -> RunReport:
    epoch = max([last_epoch(run.entries), *(lease.epoch for lease in known.leases)]) + 1
    stored_procedure = run.options_as(procedure)
    hosts = stored_procedure.special_hosts
    skipped_nodes = {name for name, _ in known.unread} & {*hosts.optional_for_undo, *hosts.switched_off}
    holders = [context.nodes[name] for name in run.header.nodes if name not in skipped_nodes]
    return how(run, stored_procedure, context, epoch, holders)


def release_stray_leases(process: Process) -> None:
    """Release the leases of a process that was killed before it wrote its run journal, as ``run.clean`` does."""
    from pvefleet.engine.lease import Lease, release, take

    context = process.run_context()
    leases = journal_copies.read_runs(context).leases
    if leases:
        new_lease = Lease(leases[0].run, max(lease.epoch for lease in leases) + 1, context.owner)
        holders = [context.nodes[lease.node] for lease in leases]
        take(new_lease, holders, context.on_nodes, quorate=())
        release(new_lease, list(context.nodes.values()), context.on_nodes)
