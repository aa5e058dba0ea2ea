"""The figures of a failover for ``run.report``: each guest's downtime and data loss."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.cli.fleet import Fleet
from pvefleet.cli.stored_run import stored_procedure
from pvefleet.core.guest_outage import DataFate, GuestOutage
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.reports.runs import RunReport
from pvefleet.engine.run_report import premise_of
from pvefleet.features.failover.procedure import Failover
from pvefleet.model.guests import outages


def outages_of_run(fleet: Fleet, known: KnownRun, report: RunReport) -> tuple[GuestOutage, ...]:
    """Return the guests that the run has moved. Their loss is the one that the run's own report has."""
    procedure = stored_procedure(known)
    assert isinstance(procedure, Failover)
    premise, cluster = premise_of(known.header, procedure), fleet.facts(*outages.READS)
    found = []
    for move in (move for move in report.guests if move.target):
        way = (procedure.name, move.target)
        outage = outages.guest_outage(
            cluster, move.guest, procedure.wish.lost, premise.since, way, moved_at=premise.since
        )
        if outage.fate is not DataFate.NONE_LOST:
            outage = replace(outage, lost_seconds=move.lost, or_more=move.or_more)
        found.append(replace(outage, name=move.name))
    return tuple(found)
