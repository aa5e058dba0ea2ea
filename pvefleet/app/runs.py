"""``run.*``: look at runs, go on with one, take one back, put back what one left, ask one to pause."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from pvefleet.app.change import ChangeOptions, site_of
from pvefleet.app.consent import ask_now, consent, typed_text
from pvefleet.app.own_commands import OwnCommands
from pvefleet.app.registry import of_runbooks, procedure_class
from pvefleet.app.retry import retry_run
from pvefleet.app.run_lookup import LIST_RUNS, find_run
from pvefleet.cluster.run import PASSED, RunListReport, RunNoteReport, RunReport, RunRow, RunState, ShownRun
from pvefleet.core.errors import NotUnderstood, Refused, UsageError
from pvefleet.core.fingerprint import Whose
from pvefleet.core.node import Node
from pvefleet.core.program import PROGRAM
from pvefleet.core.remote_files import script
from pvefleet.engine import copies, guard, lease, runs, shown
from pvefleet.engine.codec import BadJournal
from pvefleet.engine.copies import Known, KnownRun
from pvefleet.engine.journal import history, last_epoch, state
from pvefleet.engine.procedure import Lane, Procedure
from pvefleet.engine.run_context import RunContext
from pvefleet.fleet.fleet import Fleet
from pvefleet.fleet.skipped_node import away_node
from pvefleet.views.present import present_aside
from pvefleet.views.progress import progress

_SECONDS = 10.0


def list_runs(fleet: Fleet) -> RunListReport:
    """Return every run that the nodes and this machine know, newest first."""
    known = copies.look(site_of(fleet))
    rows = tuple(_row(one) for one in known.runs)
    listed = {one.header.id for one in known.runs}
    notes = [_stray(run, known) for run in sorted({one.run for one in known.leases} - listed)]
    unread = tuple(why for _, why in known.unread)
    nobody = len(unread) == len(fleet.nodes)
    return RunListReport(fleet.cluster, rows, unread, (*notes, *known.damaged), all_unread=nobody)


def _stray(run: str, known: Known) -> str:
    """Return what is to be said of a lease whose run is not in the list."""
    nodes = ", ".join(sorted(one.node for one in known.leases if one.run == run))
    if any(one.run == run for one in known.brought):
        return f"a run of another cluster left its lease on {nodes}; release it: {PROGRAM} run.clean --run {run}"
    if any(one.header.id == run for one in known.strangers):
        return f"a run of another cluster holds the lease on {nodes}; show details: {PROGRAM} run.show {run}"
    return f"run {run} holds the lease on {nodes} but has no journal; release it: {PROGRAM} run.clean --run {run}"


def show_run(fleet: Fleet, run: str = "") -> ShownRun | RunNoteReport:
    """Return one run in full; the newest where none is named."""
    one = run_meant(fleet, run)
    return shown_run(site_of(fleet), one) if isinstance(one, KnownRun) else one


def run_meant(fleet: Fleet, run: str) -> KnownRun | RunNoteReport:
    """Return the run of that name; the newest where none is named, or that there is none."""
    site = site_of(fleet)
    known = copies.look(site)
    if not run and not known.runs:
        return _nothing(fleet, known, "no runs found")
    return find_run(site, known, run) if run else known.runs[0]


def shown_run(site: RunContext, one: KnownRun) -> ShownRun:
    """Return what has become of a run."""
    doubt = [one.judgement.why] if one.judgement.whose is Whose.NOT_KNOWN and not one.closed else []
    if one.of_runbook:
        report: RunReport = of_runbooks("shown")(one)
    else:
        procedure = _procedure(one)
        report = shown.report_of(one.header, one.entries, runs.lanes_of(one.header, procedure), procedure)
    if report.state is RunState.RUNNING:
        report, doubt = _under_way(report, copies.worked_on(site.folder, one.header.id), doubt)
    fields = {name: getattr(report, name) for name in RunReport.__dataclass_fields__}
    return ShownRun(**fields | {"notes": tuple(doubt)})


def _under_way(report: RunReport, alive: bool | None, notes: list[str]) -> tuple[RunReport, list[str]]:
    """Return the report of a run without an end, and what is to be said of who works on it, where this machine knows.

    Nobody goes on with what still goes on.
    """
    if alive is None:
        return report, [*notes, f"the run may still be active; only the workstation of {report.owner} can tell"]
    if not alive:
        return report, [*notes, "the pvefleet process of this run has exited"]
    pause, again = (
        f"pause the run before its next step: {PROGRAM} run.pause {report.id}",
        f"{PROGRAM} run.show {report.id}",
    )
    return replace(report, next=(pause, again), next_command=again), [*notes, "the run is still in progress"]


def _nothing(fleet: Fleet, known: Known, what: str) -> RunNoteReport:
    away = tuple(name for name, _ in known.unread)
    return RunNoteReport("", what, tuple(node.name for node in fleet.nodes if node.name not in away), away)


def pause_run(fleet: Fleet, run: str) -> RunNoteReport:
    """Ask a run to stop before its next step, on every node that can be reached."""
    site = site_of(fleet)
    if not run:
        raise UsageError("a run ID is required", hint=LIST_RUNS)
    known = find_run(site, copies.look(site), run)
    if known.closed:
        raise _over(known)
    run = known.header.id
    nodes = [site.nodes[name] for name in known.header.nodes if name in site.nodes]
    said = site.on_nodes(lambda node: script(node, guard.PAUSE, run, timeout=_SECONDS).exit, nodes, _SECONDS)
    told = tuple(one.node for one in said if one.value == 0)
    return RunNoteReport(
        run,
        "pause requested; the run will stop before its next step",
        told,
        tuple(one.node for one in said if one.value != 0),
    )


def resume_run(
    fleet: Fleet, run: str, options: ChangeOptions, commands: OwnCommands | None = None
) -> RunReport | RunNoteReport:
    """Go on with a run where its journal ends; with the newest that is open where none is named.

    That of a runbook needs our *commands*.
    """
    return _take_up(fleet, run, options, "Resume", runs.resume, commands=commands)


def undo_run(fleet: Fleet, run: str, options: ChangeOptions) -> RunReport | RunNoteReport:
    """Take back what a run has done; the newest that is open where none is named."""
    return _take_up(fleet, run, options, "Undo", runs.undo)


def _newest_open(site: RunContext, known: Known, options: ChangeOptions) -> KnownRun | str:
    """Return the newest run that can be taken up, or why there is none.

    One that a process of this machine works on is left to that. Where nobody is asked, there must be no choice.
    """
    found = [one for one in known.runs if not one.closed]
    left = [one for one in found if not copies.worked_on(site.folder, one.header.id)]
    if not left:
        return f"run {found[0].header.id} is in progress, and no other run is open" if found else "no run is open"
    if options.yes:
        if len(left) > 1:
            raise UsageError(
                f"{len(left)} runs are open", hint=f"specify a run ID: {', '.join(one.header.id for one in left)}"
            )
        present_aside(f"using the only open run, {left[0].header.id}")
    return left[0]


def clean_run(fleet: Fleet, run: str, options: ChangeOptions, *, ended: bool = False) -> RunReport | RunNoteReport:
    """Put back what a run has set for a time; release a lease that has no journal, or is another cluster's.

    Args:
        run: its name; empty for the one that is open, and there is hardly ever more than one: it holds the cluster.
        ended: is it certain that no process works on it? Then nodes that hold its lease may be away.
    """
    known = copies.look(site_of(fleet), run)
    if not run:
        left = {one.header.id for one in known.runs if not one.closed} | {one.run for one in known.leases}
        if len(left) > 1:
            raise UsageError(f"{len(left)} runs are open", hint=f"select a run with --run: {', '.join(sorted(left))}")
        if left:
            return clean_run(fleet, left.pop(), options)
        return _nothing(fleet, known, "no run is open")
    if brought := [one.node for one in known.brought if one.run == run]:
        return _release(fleet, run, known, options, brought)
    if not any(one.header.id == run for one in known.strangers):
        held = [one.node for one in known.leases if one.run == run]
        if held and all(one.closed for one in known.runs):
            return _release(fleet, run, known, options, held)
    return _take_up(fleet, run, options, "Abort and revert the temporary settings of", runs.clean, ended=ended)


def _take_up(
    fleet: Fleet,
    run: str,
    options: ChangeOptions,
    verb: str,
    go: Callable[..., RunReport],
    *,
    ended: bool = False,
    commands: OwnCommands | None = None,
) -> RunReport | RunNoteReport:
    with progress(as_json=options.as_json, quiet=options.unattended) as tell:
        site = site_of(fleet, tell)
        known = copies.look(site)
        found = find_run(site, known, run) if run else _newest_open(site, known, options)
        if isinstance(found, str):
            return _nothing(fleet, known, found)
        run = found.header.id
        failed = state(found.entries) is RunState.PARTLY
        if failed and go is runs.resume:
            return retry_run(fleet, found, _procedure(found), options)
        if failed and go is runs.clean:
            return replace(_nothing(fleet, known, "the run is already closed and holds no lease"), run=run)
        if failed:
            _require_latest_change(found, known)
        elif found.closed:
            raise _over(found)
        if found.of_runbook:
            return _take_up_runbook(fleet, known, found, options, go, commands)
        procedure = _procedure(found)
        if found.judgement.whose is Whose.NOT_KNOWN:
            _claim(fleet, found, options)
        dispensable = found.header.nodes if ended else procedure.optional_for_undo
        if go is not runs.resume:
            # Who did not answer, and is not needed, is not tried again at every look.
            away = {name: away_node(name, why) for name, why in known.unread if name in dispensable}
            fleet = replace(fleet, nodes=tuple(away.get(node.name, node) for node in fleet.nodes))
        site = site_of(fleet, tell, procedure=procedure)
        holders = _holders(site, known, found, dispensable=dispensable)
        question = f"{verb} run {run} of {found.header.owner} ({found.header.cluster}): {_summary(found, procedure)}?"
        consent(question, yes=options.yes, environment=fleet.environment)
        if go is runs.resume:
            _still_off(procedure, [name for name, _ in known.unread], options, fleet)
            ask_now(site, runs.lanes_of(found.header, procedure))
        return go(found, procedure, site, _next_epoch(known, run, last_epoch(found.entries)), holders)


def _take_up_runbook(
    fleet: Fleet,
    known: Known,
    found: KnownRun,
    options: ChangeOptions,
    go: Callable[..., RunReport],
    commands: OwnCommands | None,
) -> RunReport:
    if go is runs.undo:
        raise Refused(
            "cannot undo a runbook run: each change that it made is a separate run",
            hint=f"run.list shows those runs. To abort the runbook run: {PROGRAM} run.clean --run {found.header.id}",
        )
    if found.judgement.whose is Whose.NOT_KNOWN:
        _claim(fleet, found, options)
    if go is runs.clean:
        report: RunReport = of_runbooks("close")(fleet, known, found, options)
    else:
        report = of_runbooks("resume")(fleet, known, found, options, commands)
    return report


def _require_latest_change(failed: KnownRun, known: Known) -> None:
    """Refuse to undo a closed run if a later run has acted, because the undo could overwrite that change."""
    for later in known.runs:
        is_later = later is not failed and later.header.started >= failed.header.started
        if is_later and not later.of_runbook and history(later.entries).acted:
            raise Refused(
                f"cannot undo run {failed.header.id}: run {later.header.id} has changed the cluster since",
                hint=f"{PROGRAM} run.show {failed.header.id}",
            )


def _over(run: KnownRun) -> Refused:
    """Return why nobody can do anything with a run any more."""
    now = state(run.entries).words
    return Refused(f"run {run.header.id} is already closed ({now})", hint=f"{PROGRAM} run.show {run.header.id}")


def _summary(run: KnownRun, procedure: Procedure[Any]) -> str:
    with contextlib.suppress(BadJournal):
        return procedure.summary_of(shown.premise_of(run.header, procedure))
    return procedure.summary


def _claim(fleet: Fleet, found: KnownRun, options: ChangeOptions) -> None:
    """Have the operator say that a run is this cluster's, where its journal does not; its copies remember it."""
    header = found.header
    question = (
        f"Run {header.id} was started by {header.owner} at {header.started} on {', '.join(header.nodes)} in a cluster "
        f"named {header.cluster}, but {found.judgement.why}. Does the run belong to this cluster?"
    )
    consent(question, yes=options.yes, environment=fleet.environment)


def _still_off(procedure: Procedure[Any], silent: Sequence[str], options: ChangeOptions, fleet: Fleet) -> None:
    """Have the operator state again which nodes are off: since the run was begun, somebody may have started them."""
    stated = ", ".join(word.text for node, word in procedure.operator_statements.items() if node in silent)
    if stated:
        typed_text(
            stated,
            "state that the unreachable nodes are still powered off",
            confirm=options.confirm,
            environment=fleet.environment,
        )


def _release(fleet: Fleet, run: str, known: Known, options: ChangeOptions, held: Sequence[str]) -> RunNoteReport:
    """Give up a lease that the nodes in *held* have and nobody needs, and change nothing else.

    It is of a process that died before it wrote what it was going to do, of a run that is over, or of another cluster.
    """
    site = site_of(fleet)
    nodes = sorted(set(held))
    stranger = next((one for one in known.strangers if one.header.id == run), None)
    what = "is closed" if known.runs else "was never started"
    left: tuple[str, ...] = ()
    if stranger:
        what = f"is from another cluster: {stranger.judgement.why}"
        left = shown.left_behind(stranger.entries, _lanes(stranger) or ())
    elif any(one.run == run for one in known.brought):
        what = "belongs to another cluster"
    question = f"Run {run} {what}. Release its lease on {', '.join(nodes)}?"
    consent(question, yes=options.yes, environment=fleet.environment)
    mine = lease.Lease(run, _next_epoch(known, run, 0), site.owner)
    there = [site.nodes[name] for name in nodes]
    lease.take(mine, there, site.on_nodes, quorate=())
    everywhere = [*there, *(node for node in site.nodes.values() if node.name not in nodes)]
    kept = lease.release(mine, everywhere, site.on_nodes)
    given_up = tuple(name for name in nodes if name not in kept)
    done = f"lease released; not reverted: {'; '.join(left)}" if left else "lease released"
    return RunNoteReport(run, done, given_up, tuple(name for name in nodes if name in kept))


def _next_epoch(known: Known, run: str, journalled: int) -> int:
    return max([journalled, *(one.epoch for one in known.leases if one.run == run)]) + 1


def _holders(site: RunContext, known: Known, found: KnownRun, *, dispensable: Sequence[str]) -> tuple[Node, ...]:
    """Return the nodes that take part; every one that holds the lease has to be reached, but for the dispensable."""
    unread = dict(known.unread)
    away = [name for name in found.header.nodes if name in unread or name not in site.nodes]
    missing = [name for name in away if name not in dispensable]
    if missing:
        why = unread.get(missing[0], "the node is not in hosts.toml")
        raise Refused(
            f"{missing[0]} holds the run's lease but is unreachable: {why}",
            hint=f"an earlier process of this run may still be making changes on {missing[0]}; "
            "restore access to the node, or make sure that it is powered off",
        )
    return tuple(site.nodes[name] for name in found.header.nodes if name not in away)


def _procedure(known: KnownRun) -> Procedure[Any]:
    try:
        return runs.procedure_of(known.header, procedure_class(known.header.procedure))
    except BadJournal as error:
        raise NotUnderstood(
            f"cannot read the journal of run {known.header.id}: {error}",
            hint="use the version of pvefleet that started the run",
        ) from error


def _lanes(known: KnownRun) -> tuple[Lane, ...] | None:
    """Return the steps of a run; None where this version cannot tell."""
    with contextlib.suppress(NotUnderstood, Refused, BadJournal):
        return runs.lanes_of(known.header, _procedure(known))
    return None


def has_left_nothing(known: KnownRun) -> bool:
    """Has a run left nothing half done and nothing set? No where this version cannot tell."""
    lanes = _lanes(known)
    return lanes is not None and shown.leaves_nothing(known.entries, lanes)


def _row(known: KnownRun) -> RunRow:
    header, ended, lanes = known.header, history(known.entries).ended, _lanes(known)
    steps: tuple[int, int | None] = len(ended), None
    left, summary = 0, ""
    if known.of_runbook:
        with contextlib.suppress(NotUnderstood):
            report: RunReport = of_runbooks("shown")(known)
            summary, steps = report.summary, (sum(one.phase in PASSED for one in report.steps), len(report.steps))
    elif lanes is not None:
        summary = _summary(known, _procedure(known))
        told = shown.told_steps(lanes, known.entries)
        steps = sum(step.id in ended for step in told), len(told)
        left = len(shown.left_behind(known.entries, lanes))
    now = state(known.entries)
    return RunRow(header.id, header.procedure, now, header.owner, header.started, steps, left, summary)
