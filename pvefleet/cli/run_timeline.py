"""``run.report``: a run's journal, combined with the quorum changes that the nodes logged during the run."""

from __future__ import annotations

from pvefleet.cli.change import run_context_for
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.registry import call_feature
from pvefleet.cli.run_lookup import run_details, select_run
from pvefleet.cli.stored_run import stored_procedure
from pvefleet.engine.journal_copies import read_runs
from pvefleet.engine.reports.runs import RunNoteReport
from pvefleet.engine.reports.timeline import NodeQuorum, QuorumPeriod, TimelineReport
from pvefleet.engine.timeline import step_spans, unix_time
from pvefleet.facts.quorum import quorum_history

_JOURNAL_TIMEOUT = 15.0


def report_run(fleet: Fleet, run: str) -> TimelineReport | RunNoteReport:
    """Return the timeline of a run; by default, of the newest run."""
    context = run_context_for(fleet)
    known = select_run(fleet, read_runs(context), run)
    if isinstance(known, RunNoteReport):
        return known
    report = run_details(context, known)
    began = unix_time(known.header.started)
    ended = max([began, *(unix_time(entry.at) for entry in known.entries)])
    argv = quorum_history.journal_command(ended + 1)
    outcomes = fleet.fan_out(
        lambda node: node.run(argv, timeout=_JOURNAL_TIMEOUT).text, nodes=fleet.nodes, seconds=_JOURNAL_TIMEOUT
    )
    is_failover = report.procedure == "guest.failover"
    # The last entry in the journal of a dead node still says that it is quorate.
    down = () if known.is_runbook else stored_procedure(known).special_hosts.presumed_down
    journals = {outcome.node: "" if outcome.node in down else outcome.value or "" for outcome in outcomes}
    return TimelineReport(
        cluster=report.cluster,
        run=report,
        seconds=ended - began,
        spans=tuple(step_spans(known.entries, {step.id: step.title for step in report.steps}, began)),
        quorum=tuple(NodeQuorum(node, quorum_periods(journal, began)) for node, journal in journals.items()),
        guests=call_feature("outages_of_failover", fleet, known, report) if is_failover else (),
    )


def quorum_periods(journal: str, began: int) -> tuple[QuorumPeriod, ...]:
    """Return the quorum state at the time *began* and each later change. Within one second, the last change wins."""
    latest = {max(0, at - began): (quorate, members) for at, quorate, members in quorum_history.quorum_changes(journal)}
    periods: list[QuorumPeriod] = []
    for since, (quorate, members) in latest.items():
        if not periods or (periods[-1].quorate, periods[-1].members) != (quorate, members):
            periods.append(QuorumPeriod(since, quorate, members))
    return tuple(periods)
