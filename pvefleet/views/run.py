"""Plans, runs and lists of runs."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Sequence

from rich.console import Console
from rich.text import Text

from pvefleet.cluster.run import (
    CLOSED,
    PASSED,
    GuestMove,
    PlanReport,
    RunListReport,
    RunNoteReport,
    RunReport,
    RunRow,
    RunState,
    RunStep,
    TakenRisk,
    says,
)
from pvefleet.core.finding import Finding, Severity
from pvefleet.core.words import duration, listed
from pvefleet.findings.catalogue import singly
from pvefleet.views.console import print_led
from pvefleet.views.findings import print_findings
from pvefleet.views.rows import Cell, Column, print_rows
from pvefleet.views.words import age, count

_PHASES = {
    "waiting": ("not begun", "unseen"),
    "intent": ("running", "hint"),
    "result": ("running", "hint"),
    "done": ("done", "good"),
    "already": ("done already", "good"),
    "skipped": ("skipped", "unseen"),
    "paused": ("paused", "warn"),
    "refused": ("refused", "warn"),
    "stuck": ("failed", "bad"),
}
WELL = frozenset({"done", "already"})
FAILED = frozenset({"paused", "refused", "stuck"})
_RANKS = {phase: rank for rank, phase in enumerate(("already", "done", "waiting", "paused", "refused", "stuck"))}
"""The order of results where each item is a matter of its own: what failed stands last, next to the prompt."""
MANY = 20
"""From more steps on, what has ended well is counted and not listed."""
_CLOSED_SHOWN = 15
"""Runs that are over in a list: the newest has to stay on the screen."""
_STATE_STYLE = {
    RunState.DONE: "good",
    RunState.UNDONE: "good",
    RunState.CLEANED: "good",
    RunState.STUCK: "bad",
    RunState.RUNNING: "hint",
}


def print_plan(report: PlanReport, console: Console) -> None:
    """Print how things stand, the steps with their commands, the findings, and last what comes next."""
    if report.refusals:
        print_led("refused: ", "bad", _whose(report), console)
    elif report.steps:
        print_led(f"Plan for {report.cluster}: ", "title", _standing(report), console)
    if report.guests:
        print_moves(report.guests, console)
    many = len(report.steps) > MANY
    for number, step in enumerate(report.steps, 1):
        at_most = "" if many else f"  (at most {duration(step.within)})"
        print_led(f"{number:>4}. ", "title", Text.assemble(step.title, (at_most, "unseen")), console)
        # Of many steps the first one's commands stand for all.
        for nodes, command in _together(step.commands) if not many or number == 1 else ():
            print_led("      ", "", Text(f"{', '.join(nodes)}: {command}", "unseen"), console)
    for line in report.diff:
        console.print(Text(f"      {line}", {"+": "good", "-": "bad"}.get(line[:1], "unseen")))
    _print_risks(report.accepted, console)
    # What stands in the way stands last.
    refusing = report.refusing
    print_findings((*(one for one in report.findings if one not in refusing), *refusing), console, well="")
    if report.refusals:
        _print_refusals(report, console)
    elif not report.steps:
        why = report.idle or "it is so already"
        console.print(Text.assemble(("Nothing has to be done", "good"), f" on {report.cluster}: {why}."))
    print_impact(report.impact, console)
    if report.confirmation and report.steps and not report.refusals and report.next_command:
        # Without a next command the prompt follows, and shows the text itself.
        print_led("confirmation text: ", "hint", Text(report.confirmation), console)
    _print_next(report.next_command, console)


def print_impact(lines: Sequence[str], console: Console) -> None:
    """Print what a change means for the guests. This comes last in a plan, so that it is visible at the prompt."""
    for number, line in enumerate(lines):
        print_led("Impact: " if number == 0 else "        ", "warn", Text(line), console)


def _whose(report: PlanReport | RunReport) -> Text:
    return Text.assemble(_aim(report), (f" ({report.cluster})", "title"))


def _aim(report: PlanReport | RunReport | RunRow) -> str:
    """Return what it does; its task where nobody says."""
    return report.summary or report.procedure


def _standing(report: PlanReport) -> Text:
    """Return what a plan that would run does, and what speaks against it."""
    warnings = sum(one.severity is not Severity.INFO for one in report.findings)
    taken = len(report.accepted)
    parts = [count(taken, "accepted risk")] if taken else []
    parts += [count(warnings - taken, "warning")] if warnings > taken else []
    against = (" and ".join(parts), "warn") if parts else ("nothing speaks against it", "good")
    return Text.assemble(f"{_aim(report)}, ", against)


def _print_next(command: str, console: Console) -> None:
    """Print what to type now: it is always the last line."""
    if command:
        print_led("next: ", "hint", Text(command), console)


def _print_risks(risks: Sequence[TakenRisk], console: Console) -> None:
    for risk in risks:
        print_led("accepted: ", "warn", Text(f"{risk.code} {risk.subject}: {risk.reason}"), console)


def _together(commands: Sequence[str]) -> list[tuple[list[str], str]]:
    """Return the commands in their order, what several nodes run one after another as one, with the nodes' names."""
    found: list[tuple[list[str], str]] = []
    for line in commands:
        node, _, command = line.partition(": ")
        if found and found[-1][1] == command:
            found[-1][0].append(node)
        else:
            found.append(([node], command))
    return found


def _print_refusals(report: PlanReport, console: Console) -> None:
    """Print what stands in the way, each kind once; where it is only risks, also how they are taken."""
    kinds: dict[str, list[Finding]] = {}
    for one in report.refusing:
        kinds.setdefault(one.code, []).append(one)
    for code, findings in kinds.items():
        more = f"; so it is with {listed([one.subject for one in findings[1:]])}" if len(findings) > 1 else ""
        print_led("refused: ", "bad", Text.assemble(findings[0].message, more, (f"  [{code}]", "unseen")), console)
    for reason in report.reasons[len(report.refusing) :]:
        print_led("refused: ", "bad", Text(reason), console)
    if len(report.refusals) == len(report.refusing) and all(one.acceptable for one in report.refusing):
        keys = [
            key for code, those in kinds.items() for key in ([_key(one) for one in those] if singly(code) else [code])
        ]
        flags = " ".join(f"--accept {shlex.quote(key)}=REASON" for key in keys)
        print_led("to take the risk: ", "hint", Text(flags), console)


def _key(finding: Finding) -> str:
    return f"{finding.code}:{finding.subject}"


def print_moves(guests: Sequence[GuestMove], console: Console) -> None:
    """Print where each guest goes and what it loses; below those that stay, why, and why no node takes them."""
    going = [one for one in guests if one.target or one.how]
    copied = any(one.copy_age is not None for one in going)
    emptied = any(one.how for one in going)
    columns = [
        Column("GUEST", gives=2),
        Column("FROM", gives=1),
        Column("TO", gives=1),
        Column("COPY AGE" if copied else "", right=True),
        *((Column("HOW"),) if emptied else (Column("LOST", right=True), Column("STARTS"))),
    ]
    rows: list[list[Cell]] = [
        [
            f"{one.guest} {one.name}".rstrip(),
            one.source,
            one.target,
            "" if one.copy_age is None else age(one.copy_age),
            *((one.how,) if emptied else (_lost(one), "yes" if one.starts else "no")),
        ]
        for one in going
    ]
    if rows:
        print_rows(columns, rows, console)
    for one in going:
        if one.why:
            console.print(Text(f"{one.guest}: {one.why}", "hint"))
    for one in guests:
        if not (one.target or one.how):
            console.print(Text.assemble((f"{one.guest} {one.name}".rstrip() + " stays: ", "bad"), one.why))
            for other in one.rejected:
                console.print(Text(f"      {other}", "unseen"))


def _lost(guest: GuestMove) -> Cell:
    if guest.lost is None:
        return "?", "warn"
    if guest.lost_at_most:
        return f"{guest.lost} to {guest.lost_at_most} s", "warn"
    if guest.or_more:
        return f"{guest.lost} s or more", "warn"
    return f"{guest.lost} s", "warn" if guest.lost else "good"


def print_run(report: RunReport, console: Console) -> None:
    """Print what became of a run: every step, then what failed, what is not put back yet, and last what comes next."""
    print_led(f"{report.state.words}: ", _style(report.state), _whose(report), console)
    console.print(Text.assemble(("run ", "title"), f"{report.id}  {report.procedure}"))
    console.print(Text.assemble(("begun by ", "title"), f"{report.owner}, {report.started}"))
    _print_steps(report, console)
    if report.guests:
        print_moves(report.guests, console)
    _print_risks(report.accepted, console)
    for line in report.notes:
        print_led("note: ", "warn", Text(line), console)
    for step in _in_order(report):
        if step.phase in FAILED:
            word, style = phase_words(step.phase)
            print_led(f"{word}: ", style, Text(f"{step.title or step.id}: {step.why}"), console)
    for line in report.left:
        print_led("not put back yet: ", "bad", Text(line), console)
    for line in report.next:
        if not (report.next_command and says(line, report.next_command)):
            print_led("- ", "hint", Text(line), console)
    _print_next(report.next_command, console)
    if _style(report.state) == "good" and not report.next:
        console.print(Text("Nothing is left to do.", "good"))


def _print_steps(report: RunReport, console: Console) -> None:
    """Print each step with what became of it; of many only how many there are of each kind."""
    if len(report.steps) > MANY:
        outcomes = Counter(phase_words(step.phase) for step in report.steps)
        parts = (Text(f"{number} {word}", style) for (word, style), number in outcomes.most_common())
        console.print(Text.assemble(("steps: ", "title"), Text(", ").join(parts)))
        return
    width = max((len(phase_words(step.phase)[0]) for step in report.steps), default=0)
    for number, step in enumerate(report.steps, 1):
        word, style = phase_words(step.phase)
        # Why it has failed stands below.
        took = f", {step.why}" if step.phase in PASSED and step.why else ""
        print_led(f"{number:>4}. {word:<{width}}  ", style, Text(f"{step.title or step.id}{took}"), console)


def _in_order(report: RunReport) -> Sequence[RunStep]:
    """Return the steps: where each is a matter of its own, those that have failed worst stand last."""
    if report.state is not RunState.PARTLY:
        return report.steps
    return sorted(report.steps, key=lambda step: _RANKS.get(step.phase, _RANKS["waiting"]))


def phase_words(phase: str) -> tuple[str, str]:
    """Return what an operator is told of a phase, and its style."""
    return _PHASES.get(phase, (phase, ""))


def print_runs(report: RunListReport, console: Console) -> None:
    """Print one line per run, newest first; of those that are over and have left nothing, only the newest."""
    console.print(Text.assemble(("Cluster  ", "title"), report.cluster))
    if not report.runs:
        console.print(Text("No run is known.", "unseen"))
    else:
        closed = [row.id for row in report.runs if row.state in CLOSED and not row.left]
        older = set(closed[_CLOSED_SHOWN:])
        rows: list[list[Cell]] = []
        for row in report.runs:
            if row.id in older:
                continue
            done, total = row.steps
            state = row.state.words, "bad" if row.left else _style(row.state)
            steps = f"{done}/{'?' if total is None else total}"
            left = (str(row.left), "bad") if row.left else ""
            rows.append([row.id, state, steps, left, _aim(row), row.owner])
        columns = [
            Column("RUN"),
            Column("STATE"),
            Column("STEPS"),
            Column("TO PUT BACK", drops=True),
            Column("WHAT", gives=1),
            Column("BY", gives=2),
        ]
        print_rows(columns, rows, console)
        if older:
            console.print(Text(f"and {count(len(older), 'older run')} that are over: --json shows all", "unseen"))
    for line in report.asides:
        print_led("note: ", "warn", Text(line), console)
    open_one = next((row.id for row in report.runs if row.state not in CLOSED), "")
    _print_next(f"fab run.show {open_one}" if open_one else "", console)


def print_note(report: RunNoteReport, console: Console) -> None:
    """Print what a small request about a run has reached, or that there is none to be meant."""
    lead = f"run {report.run}: " if report.run else ""
    where = "told" if report.run else "asked"
    console.print(Text(f"{lead}{report.what} ({where}: {', '.join(report.reached) or 'no node'})"))
    if report.missed:
        console.print(Text(f"not reached: {', '.join(report.missed)}", "warn"))


def _style(state: RunState) -> str:
    return _STATE_STYLE.get(state, "warn")
