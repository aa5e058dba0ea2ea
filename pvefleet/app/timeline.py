"""``run.report``: a run's journal, combined with the quorum changes that the nodes logged during the run."""

from __future__ import annotations

from pvefleet.app.change import site_of
from pvefleet.app.runs import run_meant, shown_run
from pvefleet.cluster.run import RunNoteReport
from pvefleet.cluster.timeline import NodeQuorum, QuorumSpell, TimelineReport
from pvefleet.engine.timeline import moment, spans
from pvefleet.facts import quorum_history
from pvefleet.fleet.fleet import Fleet

_SECONDS = 15.0


def report_run(fleet: Fleet, run: str) -> TimelineReport | RunNoteReport:
    """Return the timeline of a run; by default, of the newest run."""
    known = run_meant(fleet, run)
    if isinstance(known, RunNoteReport):
        return known
    report = shown_run(site_of(fleet), known)
    began = moment(known.header.started)
    ended = max([began, *(moment(entry.at) for entry in known.entries)])
    argv = quorum_history.command(ended + 1)
    outcomes = fleet.fan_out(lambda node: node.run(argv, timeout=_SECONDS).text, nodes=fleet.nodes, seconds=_SECONDS)
    return TimelineReport(
        cluster=report.cluster,
        run=report,
        seconds=ended - began,
        spans=tuple(spans(known.entries, {step.id: step.title for step in report.steps}, began)),
        quorum=tuple(NodeQuorum(outcome.node, spells(outcome.value or "", began)) for outcome in outcomes),
    )


def spells(journal: str, began: int) -> tuple[QuorumSpell, ...]:
    """Return the quorum state at the time *began* and each later change. Within one second, the last change wins."""
    latest = {max(0, at - began): (quorate, members) for at, quorate, members in quorum_history.changes(journal)}
    periods: list[QuorumSpell] = []
    for since, (quorate, members) in latest.items():
        if not periods or (periods[-1].quorate, periods[-1].members) != (quorate, members):
            periods.append(QuorumSpell(since, quorate, members))
    return tuple(periods)
