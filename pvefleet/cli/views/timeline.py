"""The timeline of a run as a table on the terminal, and as an HTML page."""

from __future__ import annotations

from itertools import zip_longest

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import print_labeled
from pvefleet.cli.views.guest_outages import HEADINGS, outage_rows, print_guest_outages
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.cli.views.run import phase_label
from pvefleet.core.advice import fix_parts, remark
from pvefleet.core.formatting import count, duration, in_parentheses
from pvefleet.engine.reports.runs import RunState
from pvefleet.engine.reports.timeline import QuorumPeriod, Span, TimelineReport

_QUORUM = {True: ("quorate", "good"), False: ("not quorate", "bad"), None: ("corosync stopped", "hint")}
_RUN_STYLES = {RunState.DONE: "good", RunState.STUCK: "bad", RunState.PARTLY: "bad"}
_RUNBOOK = "runbook.run"


def print_timeline(report: TimelineReport, console: Console) -> None:
    """Print each step with its start and duration, then the quorum history of each node."""
    run = report.run
    console.print(Text(f"{run.state.words}: {run.summary or run.procedure}{in_parentheses(run.cluster)}", "title"))
    console.print(Text(f"run {run.id}, started by {run.owner}, {run.started}, {duration(report.seconds)} in total"))
    print_guest_outages(report.guests, console)
    rows: list[list[Cell]] = [
        [duration(_start(step)), duration(step.ended - _start(step)), _result(step, report), step.title]
        for step in report.spans
    ]
    times = [Column(name, right=True) for name in ("START", "DURATION")]
    print_rows([*times, Column("RESULT"), Column("STEP")], rows, console)
    for node in report.quorum:
        periods = [
            Text(f"from {duration(spell.since)} {_label(spell)}", _style(spell, report)) for spell in node.spells
        ]
        history = Text("; ").join(periods) or Text("quorum history unknown", "unseen")
        print_labeled(f"{node.node}: ", "title", history, console)


def _start(step: Span) -> int:
    """Return when the step's action started, or when its pre-check started if the action never ran."""
    return step.begun if step.acted is None else step.acted


def _result(step: Span, report: TimelineReport) -> tuple[str, str]:
    check_only = any(planned.check_only for planned in report.run.steps if planned.id == step.step)
    return phase_label(step.phase, check_only=check_only)


def _style(period: QuorumPeriod, report: TimelineReport) -> str:
    if period.members is None:
        return "unseen"
    return "warn" if period.quorate and period.members < len(report.quorum) else _QUORUM[period.quorate][1]


def _label(period: QuorumPeriod) -> str:
    if period.members is None:
        return "unknown"
    state = _QUORUM[period.quorate][0]
    return f"{state}, {count(period.members, 'member')}" if period.members else state


def timeline_page(report: TimelineReport) -> str:
    """Return the timeline as an HTML page."""
    from pvefleet.cli.views.page import page

    run, total = report.run, max(1, report.seconds)
    quorum = {
        node.node: [
            (min(spell.since, total), min(after.since, total) if after else total, _style(spell, report), _label(spell))
            for spell, after in zip_longest(node.spells, node.spells[1:])
        ]
        for node in report.quorum
    }
    is_runbook = run.procedure == _RUNBOOK
    # The journal's remark on a completed step is a second duration. In a runbook it names the operator instead.
    steps = [
        (step, _result(step, report), step.ended - _start(step), step.why if is_runbook or step.phase != "done" else "")
        for step in report.spans
    ]
    return page(
        "timeline.html",
        report=report,
        style=_RUN_STYLES.get(run.state, "warn"),
        accepted=[(risk.code, risk.subject, risk.reason) for risk in run.accepted],
        advice=[fix_parts((step,)) for step in (*map(remark, run.notes), *run.advice)],
        outages=(HEADINGS, outage_rows(report.guests)),
        whole=total,
        steps=steps,
        quorum=quorum,
    )
