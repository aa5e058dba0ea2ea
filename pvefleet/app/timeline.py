"""``run.report``: a run's journal, and what the nodes' own journals say of the same time."""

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
    """Return the timeline of one run; of the newest where none is named."""
    known = run_meant(fleet, run)
    if isinstance(known, RunNoteReport):
        return known
    report = shown_run(site_of(fleet), known)
    began = moment(known.header.started)
    ended = max([began, *(moment(one.at) for one in known.entries)])
    argv = quorum_history.command(ended + 1)
    said = fleet.fan_out(lambda node: node.run(argv, timeout=_SECONDS).text, nodes=fleet.nodes, seconds=_SECONDS)
    return TimelineReport(
        cluster=report.cluster,
        run=report,
        seconds=ended - began,
        spans=tuple(spans(known.entries, {step.id: step.title for step in report.steps}, began)),
        quorum=tuple(NodeQuorum(one.node, spells(one.value or "", began)) for one in said),
    )


def spells(journal: str, began: int) -> tuple[QuorumSpell, ...]:
    """Return how things stood at the beginning, and each change since; of one second the last."""
    latest = {max(0, at - began): (quorate, members) for at, quorate, members in quorum_history.changes(journal)}
    found: list[QuorumSpell] = []
    for since, (quorate, members) in latest.items():
        if not found or (found[-1].quorate, found[-1].members) != (quorate, members):
            found.append(QuorumSpell(since, quorate, members))
    return tuple(found)
