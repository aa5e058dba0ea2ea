"""Derive the lanes that undo or abort a run from its journal, and what is left of the run after them. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial

from pvefleet.core.grouping import grouped
from pvefleet.engine.journal import Entry, step_history
from pvefleet.engine.lanes import Lane
from pvefleet.engine.reports.runs import RunState
from pvefleet.engine.state_machine import COMPLETED_PHASES, History, Phase
from pvefleet.engine.steps import ActionStep, Step, VerificationStep, actions_in
from pvefleet.engine.timeline import unix_time
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import MET, Verdict, first_unmet

_DELAYED_EFFECT_SECONDS = 60
"""A delayed command that has shown no effect this long after its intent is assumed not to have run."""


def undo_lanes(lanes: Sequence[Lane], entries: Sequence[Entry], *, now: str) -> tuple[Lane, ...]:
    """Return the lanes that revert what *lanes* have done, in reverse order."""
    past, finished = step_history(entries), _finished_reverts(lanes, entries)
    # The journal may come from a host whose clock is ahead.
    intents = {entry.step: min(entry.at, now, key=unix_time) for entry in entries if entry.phase == Phase.INTENT}
    return tuple(
        Lane(steps, lane.uses, wave=-lane.wave)
        for lane in lanes
        if (steps := _unfinished(_undo_steps(lane, past, intents), finished))
    )


def abort_lanes(lanes: Sequence[Lane], entries: Sequence[Entry]) -> tuple[Lane, ...]:
    """Return the lanes that revert the remaining temporary settings of *lanes*, in reverse order."""
    acted, finished = step_history(entries).acted, _finished_reverts(lanes, entries)
    found = []
    for lane in lanes:
        temporary = (
            revert
            for step, revert in _with_reverts(lane)
            if revert and step.id in acted and step.revert and step.revert.is_temporary
        )
        if steps := _unfinished(temporary, finished):
            found.append(Lane(steps, lane.uses))
    return tuple(found)


def can_revert(lanes: Sequence[Lane], entries: Sequence[Entry]) -> bool:
    """Return whether an undo has any command to run."""
    acted, finished = step_history(entries).acted, _finished_reverts(lanes, entries)
    reverts = (revert for lane in lanes for step, revert in _with_reverts(lane) if revert and step.id in acted)
    return any(revert.id not in finished for revert in reverts)


def forward_history(lanes: Sequence[Lane], entries: Sequence[Entry]) -> History:
    """Return the history for a resume. A step that an incomplete undo or abort has reverted is no longer finished."""
    reverted_by = grouped((revert.id, step.id) for lane in lanes for step, revert in _with_reverts(lane) if revert)
    reverting = {entry.epoch for entry in entries if entry.goal not in (None, RunState.DONE)}
    reverted: set[str] = set()
    for entry in (entry for entry in entries if entry.step and entry.phase in (Phase.INTENT, *COMPLETED_PHASES)):
        if entry.epoch in reverting:
            reverted.update(reverted_by.get(entry.step, ()))
        else:
            reverted.discard(entry.step)
    past = step_history(entry for entry in entries if entry.epoch not in reverting)
    return replace(past, ended=past.ended - reverted)


def _with_reverts(lane: Lane) -> Iterator[tuple[ActionStep, ActionStep | None]]:
    """Yield the lane's actions in reverse order, each with the step that reverts it."""
    actions = actions_in(lane.steps)
    # The lane's own copy of a restoring step may have further gates.
    by_id = {step.id: step for step in actions}
    return ((step, by_id[step.restored_by] if step.restored_by else step.undo) for step in reversed(actions))


def _finished_reverts(lanes: Sequence[Lane], entries: Sequence[Entry]) -> frozenset[str]:
    """Return the steps that have finished since the steps that they revert have last acted."""
    revert_of = {step.id: revert.id for lane in lanes for step, revert in _with_reverts(lane) if revert}
    finished: set[str] = set()
    for entry in entries:
        if entry.phase == Phase.INTENT:
            finished -= {entry.step, revert_of.get(entry.step, "")}
        elif entry.step and entry.phase in COMPLETED_PHASES:
            finished.add(entry.step)
    return frozenset(finished)


def _unfinished(steps: Iterator[Step], finished: Collection[str]) -> tuple[Step, ...]:
    """Return the unfinished *steps*. A step that reverts several actions runs only at its first position."""
    by_id: dict[str, Step] = {}
    for step in steps:
        if step.id not in finished:
            by_id.setdefault(step.id, step)
    return tuple(by_id.values())


def _undo_steps(lane: Lane, past: History, intents: Mapping[str, str]) -> Iterator[Step]:
    """Yield the steps that revert *lane*. *intents* has the time of each intent."""
    for step, revert in _with_reverts(lane):
        if step.id not in past.acted:
            continue
        if step.id not in past.ended and step.id in intents and any(command.delayed for command in step.act):
            over = partial(_has_taken_effect, step=step, deadline=unix_time(intents[step.id]) + _DELAYED_EFFECT_SECONDS)
            title = f"wait for the interrupted step ({step.title})"
            yield VerificationStep(id=f"await/{step.id}", title=title, done=(over,), timeout=step.timeout)
        if revert is not None:
            yield revert


def _has_taken_effect(cluster: Cluster, *, step: ActionStep, deadline: int) -> Verdict:
    return MET if cluster.polled_at >= deadline else first_unmet(step.done, cluster)
