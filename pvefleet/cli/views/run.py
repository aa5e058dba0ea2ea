"""Print plans, runs and lists of runs."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Sequence
from itertools import groupby

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import print_advice, print_command, print_labeled, print_next_steps, shows_all_columns
from pvefleet.cli.views.findings import print_findings
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.cli.views.run_advice import is_resumed_by_runbook, print_run_advice
from pvefleet.cli.views.step_failure import print_failure
from pvefleet.cli.views.wrapping import contains_command_line
from pvefleet.core.advice import run_next
from pvefleet.core.finding import Severity
from pvefleet.core.findings.catalogue import kind_by_code, requires_subject_to_accept
from pvefleet.core.formatting import count, duration, in_parentheses, listed, span
from pvefleet.core.statements import accept_option
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.reports.packages import NodePackages
from pvefleet.engine.reports.run_list import RunListReport, RunRow
from pvefleet.engine.reports.runs import (
    CLOSED,
    PASSED,
    GuestMove,
    PlanReport,
    RunNoteReport,
    RunReport,
    RunState,
    RunStep,
    ShownRun,
    TakenRisk,
)
from pvefleet.model.advice.last_line import last_line

_PHASES = {
    "waiting": ("not started", "unseen"),
    "intent": ("running", "hint"),
    "result": ("running", "hint"),
    "done": ("done", "good"),
    "already": ("already done", "good"),
    "skipped": ("skipped", "unseen"),
    "paused": ("paused", "warn"),
    "refused": ("refused", "warn"),
    "stuck": ("failed", "bad"),
}
_METHODS = {
    "short stop": "restart",
    "short stop, by HA": "restart, by HA",
    "while off": "offline",
    "while off, by HA": "offline, by HA",
    "off, stays": "stays stopped",
    "runs already": "already running",
    "started": "start",
    "started by HA": "start, by HA",
    "may start": "may start at boot",
}
"""Labels for the values of ``GuestMove.how``, which are fixed in JSON."""
FAILED = frozenset({"paused", "refused", "stuck"})
_RANKS = {
    phase: rank for rank, phase in enumerate(("skipped", "already", "done", "waiting", "paused", "refused", "stuck"))
}
"""The order of the results of independent steps. Failures come last, next to the shell prompt."""
MANY_STEPS = 20
"""Above this number of steps, successful steps are counted instead of listed."""
_REASONS_SHOWN = 5
_PARTLY_UNDONE = ("not fully undone", "warn")
_CLOSED_SHOWN = 15
"""The number of closed runs in a list, limited so that the newest run stays on the screen."""
_UNNAMED = "this host"
_STATE_STYLE = {
    RunState.DONE: "good",
    RunState.UNDONE: "good",
    RunState.CLEANED: "good",
    RunState.STUCK: "bad",
    RunState.RUNNING: "hint",
}


def print_plan(report: PlanReport, console: Console) -> None:
    """Print the summary, the guests, the steps with their commands, the findings, and last the impact or refusal."""
    if report.steps or report.refusals:
        # The plan of a resume, undo or abort has no pre-checks: each step checks its gate when it is due.
        is_checked = not (report.refusals or report.procedure.startswith("run."))
        summary = _plan_status(report) if is_checked else Text(_summary(report))
        print_labeled(f"Plan for {report.cluster or _UNNAMED}: ", "title", summary, console)
    if report.guests:
        print_moves(report.guests, console)
    _print_planned_steps(report, console)
    for line in report.diff:
        console.print(Text(f"      {line}", {"+": "good", "-": "bad"}.get(line[:1], "unseen")))
    _print_packages(report.packages, console, pending=True)
    _print_risks(report.accepted, console)
    _print_findings(report, console)
    if report.refusals:
        _print_refusal(report, console)
    elif not report.steps:
        why = report.idle or "the requested state is already in place"
        print_labeled(
            "", "", Text.assemble(("Nothing to do", "good"), f" on {report.cluster or _UNNAMED}: {why}."), console
        )
    print_impact(report.impact, console)
    if report.confirmation and report.steps and not report.refusals and report.next_command:
        # Without a next command the prompt follows, and shows the text itself.
        print_command(report.confirmation, console, lead="confirmation text: ")
    fallback = last_line(report.blocking_findings or report.findings, is_refusal=True) if report.refusals else ()
    print_next_steps(report.advice or run_next(report.next_command) or fallback, console)


def _print_planned_steps(report: PlanReport, console: Console) -> None:
    """Print the steps with their commands. A long plan has example commands, and only a wide plan has timeouts."""
    wide, examples = shows_all_columns(console), len(report.steps)
    if not wide and report.similar_lanes:
        examples = sum(step.lane == report.steps[0].lane for step in report.steps)
    elif not wide and len(report.steps) > MANY_STEPS:
        examples = 1
    for number, step in enumerate(report.steps, 1):
        condition = " without progress" if step.follows_progress else ""
        timeout = f"  (timeout {duration(step.within)}{condition})" if wide else ""
        print_labeled(f"{number:>4}. ", "title", Text.assemble(step.title, (timeout, "unseen")), console)
        # Consecutive identical commands share a line.
        for command, alike in groupby(step.actions if number <= examples else (), key=lambda action: action[1]):
            action = Text(f"{', '.join(node for node, _ in alike)}: {command}", "unseen")
            if contains_command_line(command):
                console.print(Text.assemble("      ", action), soft_wrap=True)
            else:
                print_labeled("      ", "", action, console)
    if any(step.actions for step in report.steps[examples:]):
        console.print(Text("--wide shows the commands of every step", "unseen"))


def print_refused_plan(report: PlanReport, console: Console) -> None:
    """Print the guests and findings of a change that is refused. The error message that follows states the refusal."""
    print_moves(report.guests, console)
    _print_findings(report, console)


def _print_findings(report: PlanReport, console: Console) -> None:
    """Print the findings, with those that block the plan last. Only a wide plan has the routine notes."""
    refusing = report.blocking_findings
    blocking = set(refusing)
    others = (finding for finding in report.findings if finding not in blocking)
    if not shows_all_columns(console):
        others = (finding for finding in others if not kind_by_code(finding.code).routine)
    print_findings((*others, *refusing), console, if_none="")


def print_impact(lines: Sequence[str], console: Console) -> None:
    """Print what a change means for the guests. This comes last in a plan, so that it is visible at the prompt."""
    for number, line in enumerate(lines):
        print_labeled("Impact: " if number == 0 else "        ", "warn", Text(line), console)


def _summary(report: PlanReport | RunReport | RunRow) -> str:
    """Return the summary of a change, or the command's name if there is no summary."""
    return report.summary or report.procedure


def _plan_status(report: PlanReport) -> Text:
    """Return the summary of a plan that can run, with its number of accepted risks and warnings."""
    warnings = sum(finding.severity is not Severity.INFO for finding in report.findings)
    taken = len(report.accepted)
    parts = [count(taken, "accepted risk")] if taken else []
    parts += [count(warnings - taken, "warning")] if warnings > taken else []
    status = (" and ".join(parts), "warn") if parts else ("all pre-checks passed", "good")
    return Text.assemble(f"{_summary(report)}, ", status)


def _print_risks(risks: Sequence[TakenRisk], console: Console) -> None:
    for risk in risks:
        print_labeled("accepted risk: ", "warn", Text(f"{risk.code} {risk.subject}: {risk.reason}"), console)


def _print_refusal(report: PlanReport, console: Console) -> None:
    """Print that the plan would be refused. The findings that block it are printed above, and only named here."""
    print_labeled("refused: ", "bad", Text(refusal(report)), console)
    if risks := risks_to_accept(report):
        print_command(
            " ".join(accept_option(shlex.quote(risk)) for risk in risks), console, lead="to accept the risk, add: "
        )


def refusal(report: PlanReport) -> str:
    """Return why a plan is refused, for an operator who has just been shown its findings."""
    codes = list(dict.fromkeys(finding.code for finding in report.blocking_findings))
    others = report.reasons[len(report.blocking_findings) :]
    reasons = [f"blocked by {listed(codes)} (see above)"] if codes else []
    more = [f"and {len(others) - _REASONS_SHOWN} more"] if len(others) > _REASONS_SHOWN else []
    return "; ".join((*reasons, *others[:_REASONS_SHOWN], *more))


def risks_to_accept(report: PlanReport) -> list[str]:
    """Return the risks with which a refused plan would run; none unless only acceptable risks block it."""
    refusing = report.blocking_findings
    if len(report.refusals) != len(refusing) or not all(finding.acceptable for finding in refusing):
        return []
    keys = (
        f"{finding.code}:{finding.subject}" if requires_subject_to_accept(finding.code) else finding.code
        for finding in refusing
    )
    return list(dict.fromkeys(keys))


def print_moves(guests: Sequence[GuestMove], console: Console) -> None:
    """Print each guest's target and data loss. Then print why other guests stay, and why each node was rejected."""
    if any(guest.backup for guest in guests):
        _print_restores(guests, console)
        return
    moving = [guest for guest in guests if guest.target or guest.how]
    from_replica = any(guest.copy_age is not None for guest in moving)
    draining = any(guest.how for guest in moving)
    columns = [
        Column("GUEST", shrink_order=2),
        Column("FROM", shrink_order=1),
        Column("TO", shrink_order=1),
        Column("REPLICA AGE" if from_replica else "", right=True),
        *((Column("METHOD"),) if draining else (Column("DATA LOSS", right=True), Column("START"))),
    ]
    rows: list[list[Cell]] = [
        [
            f"{guest.guest} {guest.name}".rstrip(),
            guest.source,
            guest.target,
            "" if guest.copy_age is None else span(guest.copy_age),
            *(
                (_METHODS.get(guest.how, guest.how),)
                if draining
                else (_data_loss(guest), "yes" if guest.starts else "no")
            ),
        ]
        for guest in moving
    ]
    if rows:
        print_rows(columns, rows, console)
    for guest in moving:
        if guest.why:
            print_advice(f"{guest.guest}: ", guest.why, console)
    for guest in guests:
        if not (guest.target or guest.how):
            stays = f"stays on {guest.source}" if guest.source else "is not moved"
            label = f"{guest.guest} {guest.name}".rstrip()
            print_labeled("", "", Text.assemble((f"{label} {stays}: ", "bad"), guest.why), console)
            for other in guest.rejected:
                print_labeled("      ", "", Text(other, "unseen"), console)


def _print_restores(guests: Sequence[GuestMove], console: Console) -> None:
    has_age = any(guest.copy_age is not None for guest in guests)
    has_loss = any(guest.lost is not None for guest in guests)
    columns = [
        Column("GUEST", shrink_order=2),
        Column("FROM", shrink_order=1),
        Column("TO", shrink_order=1),
        Column("START"),
        Column("BACKUP AGE" if has_age else "", right=True),
        *([Column("DATA LOSS", right=True)] if has_loss else []),
        Column("BACKUP", shrink_order=3, below=True),
    ]
    rows: list[list[Cell]] = [
        [
            f"{guest.guest} {guest.name}".rstrip(),
            guest.source or "-",
            guest.target,
            "yes" if guest.starts else "no",
            "" if guest.copy_age is None else span(guest.copy_age),
            *([_loss_since_backup(guest)] if has_loss else []),
            guest.backup,
        ]
        for guest in guests
    ]
    print_rows(columns, rows, console)
    for guest in guests:
        if guest.why:
            print_advice(f"{guest.guest}: ", guest.why, console)


def _loss_since_backup(guest: GuestMove) -> Cell:
    if guest.lost is None:
        return ""
    return (f"up to {span(guest.lost)}", "warn") if guest.lost else ("none", "good")


def _data_loss(guest: GuestMove) -> Cell:
    if guest.lost is None:
        return "unknown", "warn"
    if guest.lost_at_most:
        return f"{guest.lost} to {guest.lost_at_most} s", "warn"
    if guest.or_more:
        return f"{guest.lost} s or more", "warn"
    return f"{guest.lost} s", "warn" if guest.lost else "good"


def print_run(report: RunReport, console: Console) -> None:
    """Print the summary of a run: outcome, duration, failures, notes, and last what to do next.

    The steps and the accepted risks were on the screen a moment ago, so only ``run.show`` lists them.
    """
    label, style = _PARTLY_UNDONE if report.not_undone else (report.state.words, _style(report.state))
    summary = Text.assemble(_summary(report), (in_parentheses(report.cluster), "title"))
    print_labeled(f"{label}: ", style, summary, console)
    took = "" if report.seconds is None else f", duration {duration(report.seconds)}"
    if not is_resumed_by_runbook(report):
        console.print(Text.assemble(("run ", "title"), f"{report.id}  {report.procedure}{took}"))
    in_full = isinstance(report, ShownRun)
    if in_full:
        console.print(Text.assemble(("started by ", "title"), f"{report.owner} at {report.started}"))
    if len(report.steps) > MANY_STEPS:
        _print_step_counts(report.steps, console)
    elif in_full:
        _print_steps(report.steps, console)
    if report.guests:
        print_moves(report.guests, console)
    _print_packages(report.packages, console, pending=False)
    if in_full:
        _print_risks(report.accepted, console)
    for line in report.notes:
        print_advice("note: ", line, console, style="warn")
    for step in _in_order(report):
        if step.phase in FAILED:
            word, style = phase_label(step.phase)
            print_labeled(f"{word}: ", style, Text(f"{step.title or step.id}: {step.why}"), console)
            print_failure(report, step, console)
    for line in report.left:
        print_labeled("not reverted yet: ", "bad", Text(line), console)
    print_run_advice(report, console)


def _print_step_counts(steps: Sequence[RunStep], console: Console) -> None:
    outcomes = Counter(phase_label(step.phase, check_only=step.check_only) for step in steps)
    parts = (Text(f"{number} {word}", style) for (word, style), number in outcomes.most_common())
    console.print(Text.assemble(("steps: ", "title"), Text(", ").join(parts)))


def _print_steps(steps: Sequence[RunStep], console: Console) -> None:
    results = [phase_label(step.phase, check_only=step.check_only) for step in steps]
    width = max((len(word) for word, _ in results), default=0)
    for number, (step, (word, style)) in enumerate(zip(steps, results, strict=True), 1):
        # The reason for a failure is printed further down.
        took = f", {step.why}" if step.phase in PASSED and step.why else ""
        print_labeled(f"{number:>4}. {word:<{width}}  ", style, Text(f"{step.title or step.id}{took}"), console)


def _in_order(report: RunReport) -> Sequence[RunStep]:
    """Return the steps to report. For a partly failed run, sort them so that the worst failures come last."""
    if report.state is not RunState.PARTLY:
        return report.steps
    return sorted(report.steps, key=lambda step: _RANKS.get(step.phase, _RANKS["waiting"]))


def phase_label(phase: str, *, check_only: bool = False) -> tuple[str, str]:
    """Return the label of a phase, and its style. A check that passes at once is done, not already done."""
    return _PHASES.get("done" if check_only and phase == "already" else phase, (phase, ""))


def print_runs(report: RunListReport, console: Console) -> None:
    """Print one line per run, newest first. Older closed runs with nothing left to revert are omitted."""
    console.print(Text.assemble(("Cluster  ", "title"), report.cluster))
    if not report.runs:
        console.print(Text("No runs found.", "unseen"))
    else:
        closed = [row.id for row in report.runs if row.state in CLOSED and not row.left]
        older = set(closed[_CLOSED_SHOWN:])
        rows: list[list[Cell]] = []
        for row in report.runs:
            if row.id in older:
                continue
            done, total = row.steps
            state = _PARTLY_UNDONE if row.not_undone else (row.state.words, "bad" if row.left else _style(row.state))
            if row.is_active is not False:
                state = ("active" if row.is_active else "active or interrupted", state[1])
            steps = f"{done}/{'?' if total is None else total}"
            left = (str(row.left), "bad") if row.left else ""
            rows.append([row.id, state, steps, left, _summary(row), row.owner])
        columns = [
            Column("RUN", keep_whole=True),
            Column("STATE"),
            Column("STEPS"),
            Column("TO REVERT" if any(row.left for row in report.runs) else ""),
            Column("CHANGE"),
            Column("OPERATOR", shrink_order=1, hide_if_cut=True),
        ]
        print_rows(columns, rows, console)
        if older:
            console.print(Text(f"and {count(len(older), 'older closed run')}; --json shows all", "unseen"))
    for line in report.asides:
        print_advice("note: ", line, console, style="warn")
    open_run = next((row.id for row in report.runs if row.state not in CLOSED), "")
    print_next_steps(run_next(open_run and TaskCall("run.show", open_run)), console)


def print_note(report: RunNoteReport, console: Console) -> None:
    """Print the outcome of a request about a run, or that there is no such run."""
    lead = f"run {report.run}: " if report.run else ""
    nodes = f"{'nodes' if report.run else 'checked'}: {', '.join(report.reached) or 'none'}"
    print_labeled("", "", Text(f"{lead}{report.what} ({nodes})"), console)
    if report.missed:
        console.print(Text(f"unreachable: {', '.join(report.missed)}", "warn"))
    print_next_steps(report.advice, console)


def _style(state: RunState) -> str:
    return _STATE_STYLE.get(state, "warn")


def _print_packages(nodes: Sequence[NodePackages], console: Console, *, pending: bool) -> None:
    """Print one row for each distinct change, and then a summary for each node."""
    changes: dict[tuple[str, str, str], list[str]] = {}
    for node in nodes:
        for change in node.changes or ():
            changes.setdefault((change.name, change.old or "-", change.new or "removed"), []).append(node.node)
    if changes:
        columns = [Column("PACKAGE"), Column("FROM", shrink_order=2), Column("TO"), Column("NODES", shrink_order=1)]
        rows = [
            [*change, "all" if len(names) == len(nodes) > 1 else ",".join(names)]
            for change, names in sorted(changes.items())
        ]
        print_rows(columns, rows, console)
    for node in nodes:
        print_labeled(f"{node.node}: ", "title", Text("; ".join(_package_summary(node, pending=pending))), console)


def _package_summary(node: NodePackages, *, pending: bool) -> list[str]:
    if node.changes is None:
        parts = ["package changes unknown"]
    else:
        parts = [f"{count(len(node.changes), 'package')} {'pending' if pending else 'changed'}"]
    if pending:
        age = node.lists_age
        parts.append("age of the package lists unknown" if age is None else f"package lists are {span(age)} old")
    elif node.pending:
        parts.append(f"{node.pending} still pending")
    if node.held_back != ():
        parts.append(f"held back: {', '.join(node.held_back or ('unknown',))}")
    if node.needs_reboot:
        parts.append(f"{'will need' if pending else 'needs'} a reboot for kernel {node.kernel}")
    else:
        parts.append("unknown whether a reboot is needed" if node.needs_reboot is None else "no pending kernel")
    return parts
