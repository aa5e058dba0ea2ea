"""Rebuild the procedure, lanes and summary of a run from its journal."""

from __future__ import annotations

import contextlib
from typing import Any

from pvefleet.cli.registry import procedure_class
from pvefleet.core.errors import NotUnderstood, Refused
from pvefleet.engine import run_report, runs
from pvefleet.engine.codec import BadJournal
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import Procedure


def stored_procedure(known: KnownRun) -> Procedure[Any]:
    """Return the procedure of a run. Raise Refused or NotUnderstood if this version cannot rebuild it."""
    procedure: Procedure[Any] = known.options_as(procedure_class(known.header.procedure))
    return procedure


def stored_lanes(known: KnownRun) -> tuple[Lane, ...] | None:
    """Return the lanes of a run, or None if this version cannot rebuild them."""
    with contextlib.suppress(NotUnderstood, Refused, BadJournal):
        return runs.lanes_of(known.header, stored_procedure(known))
    return None


def stored_summary(run: KnownRun, procedure: Procedure[Any]) -> str:
    """Return the summary of a run, with the details of its premise if that can be read."""
    with contextlib.suppress(BadJournal):
        return procedure.detailed_summary(run_report.premise_of(run.header, procedure))
    return procedure.summary
