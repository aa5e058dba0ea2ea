"""The advice of a run whose gate cannot pass until the operator acts. A resume alone would only stop again."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Sequence

from pvefleet.core.advice import Ending, pvefleet_step
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.codec import decode
from pvefleet.engine.demands import poll_for
from pvefleet.engine.journal import AWAITED, Entry, last_epoch
from pvefleet.engine.reports.runs import CLOSED, RunReport, RunState
from pvefleet.engine.run_endings import with_endings
from pvefleet.engine.state_machine import Stopped
from pvefleet.facts.section import Reads
from pvefleet.model.cluster import Cluster

_CLEARED = "Once the cause is gone"


def awaited_text(stops: Iterable[Stopped]) -> str:
    """Return the ``why`` of the journal entry for the guests that block *stops*; empty if there are none."""
    vmids = sorted({vmid for stop in stops if stop.blocker for vmid in stop.blocker.guests})
    return json.dumps(vmids) if vmids else ""


def awaited_guests(entries: Sequence[Entry]) -> frozenset[int]:
    """Return the guests that the operator must change before the last attempt at a run can continue."""
    epoch = last_epoch(entries)
    texts = (entry.why for entry in entries if entry.step == AWAITED and entry.epoch == epoch)
    return frozenset(vmid for text in texts for vmid in decode(tuple[int, ...], json.loads(text)))


def with_blocker_advice(report: RunReport, stops: Iterable[Stopped], observe: Callable[[Reads], Cluster]) -> RunReport:
    """Return the report of an attempt to finish a run, so that it ends with the command that clears the first blocker.

    A closed run needs no abort, because ``run.resume`` plans its change again.
    """
    blocker = next((stop.blocker for stop in stops if stop.blocker), None)
    if blocker is None:
        return report
    resume, abort = TaskCall("run.resume", report.id), TaskCall("run.clean --run", report.id)
    fix = blocker.find_fix(poll_for(observe, [blocker.find_fix])) if blocker.find_fix else ()
    if not fix or fix[-1].condition:
        if report.state is RunState.PARTLY:
            fix = (*fix, pvefleet_step("the plan no longer matches the cluster; plan the change again", resume))
        elif report.state in CLOSED:
            return report
        else:
            text = f"the plan no longer matches the cluster; abort the run, and then repeat {report.procedure}"
            fix = (*fix, pvefleet_step(text, abort))
    later = () if fix[-1].command == resume else (pvefleet_step("resume the run", resume, condition=_CLEARED),)
    return with_endings(report, {Ending.BLOCKER: (*later, *fix)})
