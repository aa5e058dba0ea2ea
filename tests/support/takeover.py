"""Another process goes on with a run that a first one left: from the journal on the nodes, with an empty folder."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from pvefleet.cluster.run import RunReport
from pvefleet.engine import journal_copies, runs
from pvefleet.engine.journal import last_epoch
from tests.support.kill_points import ends_closed
from tests.support.stage import Process
from tests.support.swept import SWEPT


def open_runs(known: journal_copies.KnownRuns) -> list[journal_copies.KnownRun]:
    """Return the runs that the product considers open, after checking that their journals agree."""
    for run in known.runs:
        closed = ends_closed((entry.step, entry.phase) for entry in run.entries)
        assert run.closed == closed, f"the journal of run {run.header.id} is {'closed' if closed else 'open'}"
    return [run for run in known.runs if not run.closed]


def take_up(
    process: Process, procedure: type[Any], how: Callable[..., RunReport] = runs.resume, *, sweep: str = "resumed"
) -> RunReport | None:
    """Resume, undo or clean whatever run is open, as the command does; None where no run is open.

    Args:
        process: a process that did not begin it.
        procedure: the type of the procedure.
        how: ``runs.resume``, ``runs.undo`` or ``runs.clean``.
        sweep: what it counts as.
    """
    site = process.site()
    known = journal_copies.read_runs(site)
    if not (unfinished := open_runs(known)):
        return None
    (found,) = unfinished
    epoch = max([last_epoch(found.entries), *(one.epoch for one in known.leases)]) + 1
    found_procedure = runs.procedure_of(found.header, procedure)
    away = {name for name, _ in known.unread} & set(getattr(found_procedure, "optional_for_undo", ()))
    holders = [site.nodes[name] for name in found.header.nodes if name not in away]
    SWEPT[f"{procedure.name} {sweep}"] += 1
    return how(found, found_procedure, site, epoch, holders)


def give_up_stray_leases(process: Process) -> None:
    """What ``run.clean`` does where a process died before it wrote what it was going to do."""
    from pvefleet.engine.lease import Lease, release, take

    site = process.site()
    leases = journal_copies.read_runs(site).leases
    if leases:
        mine = Lease(leases[0].run, max(one.epoch for one in leases) + 1, site.owner)
        there = [site.nodes[one.node] for one in leases]
        take(mine, there, site.on_nodes, quorate=())
        release(mine, list(site.nodes.values()), site.on_nodes)
