"""A run along the time: as rows, and as a picture."""

from __future__ import annotations

from itertools import zip_longest

from rich.console import Console
from rich.text import Text

from pvefleet.cluster.timeline import QuorumSpell, TimelineReport
from pvefleet.core.words import count, duration
from pvefleet.views.console import print_led
from pvefleet.views.rows import Cell, Column, print_rows
from pvefleet.views.run import phase_words

_QUORUM = {True: ("quorum", "good"), False: ("no quorum", "bad"), None: ("no corosync", "warn")}


def print_timeline(report: TimelineReport, console: Console) -> None:
    """Print each step with its times, then each node's quorum."""
    run = report.run
    console.print(Text(f"{run.state.words}: {run.summary or run.procedure} ({run.cluster})", "title"))
    console.print(Text(f"run {run.id} by {run.owner}, {run.started}, {duration(report.seconds)}"))
    rows: list[list[Cell]] = [
        [
            duration(one.begun),
            duration((one.ended if one.acted is None else one.acted) - one.begun),
            "" if one.acted is None else duration(one.ended - one.acted),
            phase_words(one.phase),
            one.title,
        ]
        for one in report.spans
    ]
    times = [Column(name, right=True) for name in ("AT", "GATE", "TOOK")]
    print_rows([*times, Column("RESULT"), Column("STEP")], rows, console)
    for node in report.quorum:
        said = [Text(f"from {duration(one.since)} {_words(one)}", _style(one)) for one in node.spells]
        print_led(f"{node.node}: ", "title", Text("; ").join(said) or Text("quorum was not seen", "unseen"), console)


def _style(spell: QuorumSpell) -> str:
    return "unseen" if spell.members is None else _QUORUM[spell.quorate][1]


def _words(spell: QuorumSpell) -> str:
    if spell.members is None:
        return "not seen"
    word = _QUORUM[spell.quorate][0]
    return f"{word}, {count(spell.members, 'member')}" if spell.members else word


def timeline_page(report: TimelineReport) -> str:
    """Return the same as a page."""
    from pvefleet.views.page import page

    whole = max(1, report.seconds)
    quorum = {
        node.node: [
            (min(one.since, whole), min(after.since, whole) if after else whole, _style(one), _words(one))
            for one, after in zip_longest(node.spells, node.spells[1:])
        ]
        for node in report.quorum
    }
    return page("timeline.html", report=report, whole=whole, quorum=quorum, phase_words=phase_words)
