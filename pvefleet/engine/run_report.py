"""Build the report of a run from its journal: each step's state, remaining temporary settings, and next actions."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Sequence
from datetime import datetime
from typing import Any, get_args

from pvefleet.core.advice import Fix, NextStep, pvefleet_step, remark
from pvefleet.core.grouping import grouped
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.codec import decode
from pvefleet.engine.journal import Entry, Header, run_state, step_failures, step_history, steps_with_leftovers
from pvefleet.engine.lanes import Lane, actions_of, steps_and_undo_steps, steps_of
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import RunReport, RunState, RunStep
from pvefleet.engine.reverts import can_revert
from pvefleet.engine.run_advice import (
    abort_if_hopeless,
    data_protection,
    diagnose,
    find_leftovers,
    run_advice,
    ways_to_close,
)
from pvefleet.engine.run_endings import with_endings
from pvefleet.engine.state_machine import History, Phase
from pvefleet.engine.steps import ActionStep, Step, VerificationStep, actions_in, is_hidden_if_done
from pvefleet.facts.section import Reads
from pvefleet.model.cluster import Cluster

_TITLES_SHOWN = 5
WAITING = "waiting"
"""The phase of a step that has no journal entry yet."""


def unreverted_settings(entries: Sequence[Entry], lanes: Sequence[Lane]) -> tuple[str, ...]:
    """Return the titles of the steps whose temporary settings have not been reverted yet."""
    past = step_history(entries)
    return tuple(
        step.title
        for step in actions_of(lanes)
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
            if isinstance(step, VerificationStep) and step.closes_run and step.id in failed:
                half_done = False
            elif isinstance(step, ActionStep) and step.id in past.acted and not step.atomic:
                half_done = True
        if half_done:
            return False
    return True


def all_commands_succeeded(past: History, lanes: Sequence[Lane]) -> bool:
    """Check that the whole change was made, so that only steps without commands can have failed."""
    # A hidden step that had nothing to do leaves no journal entry.
    needed = (step for step in actions_of(lanes) if step.id in past.acted or not step.hidden_if_done)
    return all(step.id in past.ended for step in needed)


def irreversible_steps(past: History, lanes: Sequence[Lane]) -> tuple[Step, ...]:
    """Return the steps that have acted and cannot be undone."""
    actions = actions_of(lanes)
    restoring = {step.restored_by for step in actions}
    return tuple(step for step in actions if step.id in past.acted and not step.revert and step.id not in restoring)


def steps_not_undone(entries: Sequence[Entry], lanes: Sequence[Lane]) -> tuple[str, ...]:
    """Return the IDs of the steps that an undo could not revert, or whose leftovers it has found."""
    irreversible = (step.id for step in irreversible_steps(step_history(entries), lanes))
    skipped = {step.id for step, _ in _skipped_reverts(entries, lanes)}
    kept = (
        step.id for step in actions_of(lanes) if step.revert and step.revert.step and step.revert.step.id in skipped
    )
    return tuple(dict.fromkeys((*irreversible, *kept, *steps_with_leftovers(entries))))


def _skipped_reverts(entries: Sequence[Entry], lanes: Sequence[Lane]) -> list[tuple[ActionStep, str]]:
    """Return the steps that a data check has skipped, each with the reason."""
    steps = {step.id: step for step in actions_in(steps_and_undo_steps(lanes))}
    return [
        (steps[name], entry.why)
        for name, entry in _last_entries(entries).items()
        if entry.phase == Phase.SKIPPED and entry.why and name in steps
    ]


def _advice_from_steps(outcome: Outcome[Any], entries: Sequence[Entry], lanes: Sequence[Lane]) -> Iterator[NextStep]:
    """Yield the reverts that were skipped, the changes that an abort has kept, and the repairs of failed steps."""
    show = pvefleet_step("Show what remains in place, and how to fix it", TaskCall("cluster.status"))
    for step, why in _skipped_reverts(entries, lanes):
        yield remark(f"did not {step.title}: {why}")
        yield from step.repair or (show,)
    if outcome.state is RunState.CLEANED:
        yield from map(remark, _kept_by_abort(step_history(entries), lanes))
    yield from _pending_repairs(entries, lanes)


def reported_steps(lanes: Sequence[Lane], entries: Sequence[Entry]) -> tuple[Step, ...]:
    """Return the steps to report, which excludes hidden steps that had nothing to do."""
    last = _last_entries(entries)
    acted = {name for name, entry in last.items() if entry.phase != Phase.ALREADY}
    return tuple(step for step in steps_of(lanes) if not is_hidden_if_done(step) or step.id in acted)


def build_run_report(
    header: Header,
    entries: Sequence[Entry],
    lanes: Sequence[Lane],
    procedure: Procedure[Any],
    *,
    notes: tuple[str, ...] = (),
    observe: Callable[[Reads], Cluster] | None = None,
) -> RunReport:
    """Return the report of a run with these *lanes* and additional *notes*. With *observe*, the report may poll."""
    last = _last_entries(entries)
    known = {step.id for lane in lanes for step in lane.steps}
    undoing = {step.undo.id: step.undo.title for step in actions_of(lanes) if step.undo}
    steps = [
        _step(step.id, step.title, last.get(step.id), check_only=not isinstance(step, ActionStep))
        for step in reported_steps(lanes, entries)
    ]
    steps += [_step(name, undoing.get(name, name), entry) for name, entry in last.items() if name not in known]
    outcome = _outcome(header.id, premise_of(header, procedure), entries, lanes, observe)
    details, left = procedure.run_details(outcome), unreverted_settings(entries, lanes)
    leftovers = find_leftovers(lanes, step_history(entries), observe) if observe else {}
    protection = data_protection(lanes, outcome, header.accepted)
    can_undo = outcome.is_open and can_revert(lanes, entries)
    failures = tuple(failure for failure in step_failures(entries) if failure.step in outcome.stuck)
    advice, endings = run_advice(
        procedure,
        outcome,
        causes=diagnose(lanes, outcome),
        leftovers=(*protection, *(repair for repairs in leftovers.values() for repair in repairs)),
        from_steps=(
            *_advice_from_steps(outcome, entries, lanes),
            *abort_if_hopeless(lanes, outcome, entries),
        ),
        closing=tuple(ways_to_close(outcome, has_temporary_settings=bool(left), can_undo=can_undo)),
        is_repeated=any(failure.repeated for failure in failures),
    )
    report = RunReport(
        id=header.id,
        cluster=header.cluster,
        procedure=header.procedure,
        state=outcome.state,
        owner=header.owner,
        started=header.started,
        steps=tuple(steps),
        accepted=header.accepted,
        left=left,
        advice=advice,
        notes=(*notes, *details.notes),
        guests=details.guests,
        packages=details.packages,
        summary=procedure.detailed_summary(outcome.premise),
        seconds=_run_duration(entries),
        not_undone=steps_not_undone(entries, lanes) if outcome.undone else (),
        failures=failures,
    )
    return with_endings(report, endings)


def _outcome(
    run: str,
    premise: Any,
    entries: Sequence[Entry],
    lanes: Sequence[Lane],
    observe: Callable[[Reads], Cluster] | None,
) -> Outcome[Any]:
    state, past, last = run_state(entries), step_history(entries), _last_entries(entries)
    incomplete = bool(past.acted) and state is not RunState.DONE
    if state is RunState.UNDONE:
        # A step that failed halfway and cannot be undone still needs its repair.
        stuck = {name for name, entry in last.items() if entry.phase == Phase.STUCK}
        incomplete = bool(_pending_repairs(entries, lanes) or stuck.intersection(steps_not_undone(entries, lanes)))
    only_checks_failed = state is RunState.PARTLY and bool(past.acted) and all_commands_succeeded(past, lanes)
    return Outcome(
        run=run,
        state=state,
        premise=premise,
        acted=past.acted,
        phases={name: entry.phase for name, entry in last.items()},
        output=_results(entries),
        reasons={name: entry.why for name, entry in last.items()},
        applied=state is RunState.DONE or only_checks_failed,
        incomplete=incomplete,
        observe=observe,
    )


def _pending_repairs(entries: Sequence[Entry], lanes: Sequence[Lane]) -> Fix:
    """Return the repair of each step that has failed and has not been completed since."""
    failed = {entry.step for entry in entries if entry.phase == Phase.STUCK} - step_history(entries).ended
    return tuple(repair for step in actions_of(lanes) if step.id in failed for repair in step.repair)


def _results(entries: Sequence[Entry]) -> dict[str, list[str]]:
    results: dict[str, list[str]] = {entry.step: [] for entry in entries}
    for entry in entries:
        if entry.phase == Phase.RESULT:
            results[entry.step].append(entry.why)
    return results


def _run_duration(entries: Sequence[Entry]) -> int | None:
    """Return the total duration of all attempts at a run. Each attempt was timed by a single clock."""
    try:
        times = grouped((entry.epoch, datetime.fromisoformat(entry.at)) for entry in entries)
        seconds = sum((max(attempt) - min(attempt)).total_seconds() for attempt in times.values())
        return round(seconds) if times else None
    except (ValueError, TypeError):
        return None


def _is_lasting(step: ActionStep) -> bool:
    return step.revert is None or (step.revert.step is not None and not step.revert.is_temporary)


def _kept_by_abort(past: History, lanes: Sequence[Lane]) -> tuple[str, ...]:
    """Return a line each for the completed and the incomplete changes that aborting a run leaves in place."""
    steps = [step for step in actions_of(lanes) if step.id in past.acted]
    reverting = {step.restored_by for step in steps}
    kept = [step for step in steps if _is_lasting(step) and step.id not in reverting]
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
    """Decode a run's premise from its header, as the type in the procedure's base class ``Procedure[...]``."""
    (premise_type,) = get_args(procedure.__orig_bases__[0])  # type: ignore[attr-defined]
    return decode(premise_type, json.loads(header.premise))


def _last_entries(entries: Sequence[Entry]) -> dict[str, Entry]:
    """Return each step's last journal entry, ignoring entries of phase RESULT."""
    return {entry.step: entry for entry in entries if entry.step and entry.phase != Phase.RESULT}


def _step(name: str, title: str, entry: Entry | None, *, check_only: bool = False) -> RunStep:
    if entry is None:
        return RunStep(name, title, WAITING, "", "", check_only=check_only)
    return RunStep(name, title, entry.phase, entry.why, entry.at, check_only=check_only)
