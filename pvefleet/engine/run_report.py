"""Build the report of a run from its journal: each step's state, remaining temporary settings, and next actions."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Any

from pvefleet.cluster.run import CLOSED, GuestMove, RunReport, RunState, RunStep
from pvefleet.core.advice import command_of, pvefleet_step
from pvefleet.core.program import PROGRAM
from pvefleet.engine.codec import decode
from pvefleet.engine.journal import Entry, Header, run_state, step_history, steps_with_leftovers
from pvefleet.engine.procedure import Lane, Procedure, Repair, Step
from pvefleet.engine.reverts import can_revert
from pvefleet.engine.state_machine import History, Phase

_TITLES_SHOWN = 5
WAITING = "waiting"
"""The phase of a step that has no journal entry yet."""


def unreverted_settings(entries: Sequence[Entry], lanes: Sequence[Lane]) -> tuple[str, ...]:
    """Return the titles of the steps whose temporary settings have not been reverted yet."""
    past = step_history(entries)
    return tuple(
        step.title
        for lane in lanes
        for step in lane.steps
        if step.restored_by and step.id in past.acted and step.restored_by not in past.ended
    )


def leaves_nothing(entries: Sequence[Entry], lanes: Sequence[Lane]) -> bool:
    """Check that a run has left no half-done work or temporary setting, so that a new run can do the rest."""
    if unreverted_settings(entries, lanes):
        return False
    past = step_history(entries)
    if all_commands_succeeded(past, lanes):
        return True
    failed = {name for name, entry in _last_entries(entries).items() if entry.phase in (Phase.STUCK, Phase.REFUSED)}
    for lane in lanes:
        half_done = False
        for step in lane.steps:
            if step.verifies and step.id in failed:
                half_done = False
            elif step.id in past.acted and step.act and not step.atomic:
                half_done = True
        if half_done:
            return False
    return True


def all_commands_succeeded(past: History, lanes: Sequence[Lane]) -> bool:
    """Check that the whole change was made, so that only steps without commands can have failed."""
    # A cleanup step that had nothing to do leaves no journal entry.
    needed = (
        step for lane in lanes for step in lane.steps if step.act and (step.id in past.acted or not step.is_cleanup)
    )
    return all(step.id in past.ended for step in needed)


def irreversible_steps(past: History, lanes: Sequence[Lane]) -> tuple[Step, ...]:
    """Return the steps that have acted and cannot be undone."""
    restoring = {step.restored_by for lane in lanes for step in lane.steps}
    return tuple(
        step
        for lane in lanes
        for step in lane.steps
        if step.act
        and step.id in past.acted
        and not (step.undo or step.restored_by or step.is_cleanup or step.id in restoring)
    )


def steps_not_undone(entries: Sequence[Entry], lanes: Sequence[Lane]) -> tuple[str, ...]:
    """Return the IDs of the steps that an undo could not revert, or whose leftovers it has found."""
    irreversible = (step.id for step in irreversible_steps(step_history(entries), lanes))
    skipped = {step.id for step, _ in _skipped_reverts(entries, lanes)}
    kept = (
        step.id for lane in lanes for step in lane.steps if {step.restored_by, step.undo and step.undo.id} & skipped
    )
    return tuple(dict.fromkeys((*irreversible, *kept, *steps_with_leftovers(entries))))


def _skipped_reverts(entries: Sequence[Entry], lanes: Sequence[Lane]) -> list[tuple[Step, str]]:
    """Return the steps that a data check has skipped, each with the reason."""
    steps = {part.id: part for lane in lanes for step in lane.steps for part in (step, step.undo) if part}
    return [
        (steps[name], entry.why)
        for name, entry in _last_entries(entries).items()
        if entry.phase == Phase.SKIPPED and entry.why and name in steps and steps[name].act
    ]


def _skipped_advice(entries: Sequence[Entry], lanes: Sequence[Lane]) -> Iterator[str]:
    for step, why in _skipped_reverts(entries, lanes):
        yield f"did not {step.title}: {why}"
        repair = step.repair or Repair("Show what remains in place, and how to fix it", f"{PROGRAM} cluster.status")
        yield pvefleet_step(repair.note, repair.command).line


def reported_steps(lanes: Sequence[Lane], entries: Sequence[Entry]) -> tuple[Step, ...]:
    """Return the steps to report, which excludes cleanup steps that had nothing to do."""
    last = _last_entries(entries)
    acted = {name for name, entry in last.items() if entry.phase != Phase.ALREADY}
    return tuple(step for lane in lanes for step in lane.steps if not step.is_cleanup or step.id in acted)


def build_run_report(
    header: Header,
    entries: Sequence[Entry],
    lanes: Sequence[Lane],
    procedure: Procedure[Any],
    *,
    notes: tuple[str, ...] = (),
) -> RunReport:
    """Return the report of a run with these *lanes*, including the additional *notes*."""
    last = _last_entries(entries)
    known = {step.id for lane in lanes for step in lane.steps}
    undoing = {step.undo.id: step.undo.title for lane in lanes for step in lane.steps if step.undo}
    steps = [
        _step(step.id, step.title, last.get(step.id), check_only=not step.act)
        for step in reported_steps(lanes, entries)
    ]
    steps += [_step(name, undoing.get(name, name), entry) for name, entry in last.items() if name not in known]
    current_state = run_state(entries)
    guests: tuple[GuestMove, ...] = ()
    premise, left = premise_of(header, procedure), unreverted_settings(entries, lanes)
    advice: tuple[str, ...] = ()
    not_undone: tuple[str, ...] = ()
    next_command = (procedure.retry_command if current_state in CLOSED else "") or procedure.status_command
    past = step_history(entries)
    recovery_notes, recovery_command = procedure.recovery(premise, past.acted) if past.acted else ((), "")
    repairs = _pending_repairs(entries, lanes)
    recovery_notes += tuple(repair.note for repair in repairs)
    recovery_command = repairs[0].command if repairs else recovery_command
    stuck = [name for name, entry in last.items() if entry.phase == Phase.STUCK]
    alternatives = tuple(dict.fromkeys(alternative for name in stuck for alternative in procedure.alternatives(name)))
    if current_state is RunState.DONE:
        guests, advice, next_command = (
            procedure.moved(premise),
            procedure.follow_up_notes(premise),
            procedure.next_command,
        )
    elif current_state is RunState.UNDONE:
        not_undone = steps_not_undone(entries, lanes)
        # A step that failed halfway and cannot be undone still needs its repair.
        needs_repair = bool(repairs) or not set(stuck).isdisjoint(not_undone)
        advice = (*procedure.after_undo(premise, past.acted), *(recovery_notes if needs_repair else ()))
        next_command = (recovery_command or procedure.status_command) if needs_repair else ""
    elif current_state is RunState.CLEANED:
        advice, next_command = (*_kept_by_abort(past, lanes), *recovery_notes), recovery_command
    elif current_state is RunState.PARTLY:
        follow_up = procedure.follow_up_notes(premise) if past.acted and all_commands_succeeded(past, lanes) else ()
        advice = tuple(dict.fromkeys((*follow_up, *recovery_notes, *alternatives)))
        next_command = recovery_command or next_command
    elif current_state not in CLOSED:
        ways = _open_run_advice(header.id, left=bool(left), can_undo=can_revert(lanes, entries))
        advice = (*recovery_notes, *alternatives, *ways)
        next_command = next_command if stuck and not procedure.resume_repairs else f"{PROGRAM} run.resume {header.id}"
    advice = (*dict.fromkeys(_skipped_advice(entries, lanes)), *advice)
    if next_command and not any(next_command in (line, command_of(line)) for line in advice):
        advice = (*advice, next_command)
    return RunReport(
        id=header.id,
        cluster=header.cluster,
        procedure=header.procedure,
        state=current_state,
        owner=header.owner,
        started=header.started,
        steps=tuple(steps),
        accepted=header.accepted,
        left=left,
        next=advice,
        notes=(*notes, *procedure.notes_from_journal(premise, _results(entries))),
        guests=guests,
        summary=procedure.detailed_summary(premise),
        next_command=next_command,
        seconds=_run_duration(entries),
        not_undone=not_undone,
    )


def _pending_repairs(entries: Sequence[Entry], lanes: Sequence[Lane]) -> list[Repair]:
    """Return the repair of each step that has failed and has not been completed since."""
    failed = {entry.step for entry in entries if entry.phase == Phase.STUCK} - step_history(entries).ended
    return [step.repair for lane in lanes for step in lane.steps if step.repair and step.id in failed]


def _results(entries: Sequence[Entry]) -> dict[str, list[str]]:
    results: dict[str, list[str]] = {entry.step: [] for entry in entries}
    for entry in entries:
        if entry.phase == Phase.RESULT:
            results[entry.step].append(entry.why)
    return results


def _run_duration(entries: Sequence[Entry]) -> int | None:
    """Return the total duration of all attempts at a run. Each attempt was timed by a single clock."""
    times: dict[int, list[datetime]] = {}
    try:
        for entry in entries:
            times.setdefault(entry.epoch, []).append(datetime.fromisoformat(entry.at))
        return (
            round(sum((max(attempt) - min(attempt)).total_seconds() for attempt in times.values())) if times else None
        )
    except (ValueError, TypeError):
        return None


def _kept_by_abort(past: History, lanes: Sequence[Lane]) -> tuple[str, ...]:
    """Return a line each for the completed and the incomplete changes that aborting a run leaves in place."""
    steps = [step for lane in lanes for step in lane.steps if step.act and step.id in past.acted]
    reverting = {step.restored_by for step in steps}
    kept = [
        step for step in steps if not (step.restored_by or step.temporary or step.is_cleanup or step.id in reverting)
    ]
    groups = {
        "completed and not reverted": [step.title for step in kept if step.id in past.ended],
        "started and possibly incomplete": [step.title for step in kept if step.id not in past.ended],
    }
    return tuple(f"{label}: {first_titles(titles)}" for label, titles in groups.items() if titles)


def first_titles(titles: Sequence[str]) -> str:
    """Return the first few step titles, and how many more there are."""
    more = f" and {len(titles) - _TITLES_SHOWN} more" if len(titles) > _TITLES_SHOWN else ""
    return f"{'; '.join(titles[:_TITLES_SHOWN])}{more}"


def premise_of(header: Header, procedure: Procedure[Any]) -> Any:
    """Decode a run's premise from its header."""
    return decode(procedure.premise_type, json.loads(header.premise))


def _last_entries(entries: Sequence[Entry]) -> dict[str, Entry]:
    """Return each step's last journal entry, ignoring entries of phase RESULT."""
    return {entry.step: entry for entry in entries if entry.step and entry.phase != Phase.RESULT}


def _step(name: str, title: str, entry: Entry | None, *, check_only: bool = False) -> RunStep:
    if entry is None:
        return RunStep(name, title, WAITING, "", "", check_only=check_only)
    return RunStep(name, title, entry.phase, entry.why, entry.at, check_only=check_only)


def _open_run_advice(run: str, *, left: bool, can_undo: bool) -> tuple[str, ...]:
    """Return the commands that abort, undo and resume an open run."""
    abort = "abort the run and revert its temporary settings" if left else "abort the run and keep its changes"
    return (
        pvefleet_step(abort, f"{PROGRAM} run.clean --run {run}").line,
        *((pvefleet_step("undo the run", f"{PROGRAM} run.undo {run}").line,) if can_undo else ()),
        pvefleet_step("resume the run", f"{PROGRAM} run.resume {run}").line,
    )
