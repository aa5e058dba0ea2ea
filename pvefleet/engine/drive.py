"""The engine's heart: what happens to a lane's steps, as a generator of effects. No I/O, no clock, no ``finally``.

Whoever drives it answers each effect: with facts, with a verdict, or with nothing. It can stop at any effect for ever;
another driver goes on from the journal.
"""

from __future__ import annotations

from collections.abc import Generator
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Any

from pvefleet.cluster.verdict import Check, Verdict, first_unmet
from pvefleet.engine.procedure import Lane, Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Reads

_PAUSES = (0.0, 1.0, 3.0, 9.0, 27.0)
"""Seconds for which a gate has to hold before each attempt at a step whose commands came to nothing."""


class Phase(StrEnum):
    """What the journal says of a step."""

    INTENT = "intent"
    """It is about to act, or acts."""
    RESULT = "result"
    """Its commands have ended; what became of it is not judged yet."""
    DONE = "done"
    """It has acted, and the world shows it."""
    ALREADY = "already"
    """The world showed its effect before it acted."""
    REFUSED = "refused"
    """A gate did not hold; it has not acted."""
    STUCK = "stuck"
    """It has acted, and the world did not show it in time."""
    PAUSED = "paused"
    """It was asked to stop before this step."""


ENDED = frozenset({Phase.DONE, Phase.ALREADY})
"""The phases after which a step is over for good."""


@dataclass(frozen=True, slots=True)
class Observe:
    """Read facts. Answered by them; with *recent* those of a moment ago are good enough."""

    step: Step
    reads: Reads
    recent: bool = False


@dataclass(frozen=True, slots=True)
class Act:
    """Journal the intent and run the step's commands. Answered when they have ended or their outcome is unknown.

    The answer is None, why nothing was run, or what a command that failed said: the world decides what that means.
    """

    step: Step


@dataclass(frozen=True, slots=True)
class Settle:
    """Poll until all checks hold and have held for the step's time. Answered by the last verdict.

    *ahead* is what the next step looks at first: a look that may be the last one serves it as well.
    """

    step: Step
    checks: tuple[Check, ...]
    ahead: Reads = frozenset()


@dataclass(frozen=True, slots=True)
class Await:
    """Poll the step's gate until it holds for a while, or its patience is at its end. Answered by the last verdict."""

    step: Step
    hold: float


@dataclass(frozen=True, slots=True)
class Record:
    """Journal what became of a step."""

    step: Step
    phase: Phase
    why: str = ""


Effect = Observe | Act | Settle | Await | Record


@dataclass(frozen=True, slots=True)
class History:
    """What a journal says of earlier attempts: which steps may be under way, have acted or may have, and are over."""

    begun: frozenset[str] = frozenset()
    acted: frozenset[str] = frozenset()
    ended: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class Stopped:
    """Where and why a lane did not reach its end: REFUSED, STUCK or PAUSED."""

    step: Step
    phase: Phase
    why: str


class NotRun(str):
    """Why a step's commands were not run: the answer to :class:`Act` in place of None."""


class Pausing(NotRun):
    """Nothing was run, because somebody asked for a pause."""


class Declined(NotRun):
    """A command has looked and not acted, and says why: so has the step, whatever was prepared for it."""


class Delayed(NotRun):
    """Nothing was run yet: the engine has waited for a lock, and the gate must be checked again."""


class Failed(str):
    """A command failed, with these words: the answer to :class:`Act` in place of None."""


def drive(lane: Lane, history: History) -> Generator[Effect, Any, Stopped | None]:
    """Yield the effects of a lane in order, and return where it stopped, or None at its end.

    A step with an intent and no end is waited for before it is judged: its commands may still be under way. One that
    has ended is left alone as long as the world shows its effect. One whose effect is put back again later is over once
    the putting back has begun, whatever the world shows.
    """
    over = history.acted | history.ended
    wanted = [step for step in lane.steps if not (step.restored_by and step.restored_by in over)]
    wanted = [step for step in wanted if not (step.trust_journal and step.id in history.ended)]
    # The world decides about ended steps as well. Nothing acts between them: one look serves all of them.
    reads = Reads().union(*(step.reads for step in wanted if step.id in history.ended))
    facts: ClusterFacts | None = None
    for at, step in enumerate(wanted):
        if step.id in history.ended:
            if facts is None:
                facts = yield Observe(step, reads)
            if first_unmet(step.done, facts).met:
                continue
        following = (one for one in wanted[at + 1 : at + 2] if one.allow_cached_facts)
        ahead = Reads().union(*(one.reads | one.gate_reads for one in following))
        stopped = yield from _one(step, ahead, begun=step.id in history.begun)
        if stopped is not None:
            return stopped
        facts = None
    return None


def _one(step: Step, ahead: Reads, *, begun: bool) -> Generator[Effect, Any, Stopped | None]:
    settle = Settle(step, step.done + step.settled, ahead)
    if begun:
        verdict = yield from _settle(settle)
        if verdict.met:
            yield Record(step, Phase.DONE)
            return None
    reads = step.reads | step.gate_reads
    facts = yield Observe(step, reads, recent=step.allow_cached_facts)
    if first_unmet(step.done, facts).met:
        if begun:
            return (yield from _stop(step, Phase.STUCK, first_unmet(step.settled, facts).why or verdict.why))
        yield Record(step, Phase.ALREADY)
        return None
    gate, fails = first_unmet(step.gate, facts), Phase.REFUSED
    if (step.allow_cached_facts or gate.transient) and not (
        gate.met or gate.final or step.gate_timeout or step.stable_for
    ):
        # What has come right since then is no reason to refuse, unless all has to stay well for a time.
        gate = first_unmet(step.gate, (yield Observe(step, reads)))
    for pause in _PAUSES:
        if not gate.met and step.gate_timeout:
            gate = yield Await(step, pause)
            # What was in the way may have done it, and by that have closed the gate for good.
            if (gate.met or gate.final) and first_unmet(step.done, (yield Observe(step, reads, recent=True))).met:
                yield Record(step, Phase.ALREADY)
                return None
        if not gate.met:
            return (yield from _stop(step, fails, gate.why))
        acted: NotRun | Failed | None = yield Act(step)
        while isinstance(acted, Delayed):
            facts = yield Observe(step, reads)
            if first_unmet(step.done, facts).met:
                yield Record(step, Phase.ALREADY)
                return None
            gate = first_unmet(step.gate, facts)
            if not gate.met and step.gate_timeout:
                gate = yield Await(step, pause)
            if not gate.met:
                return (yield from _stop(step, fails, gate.why))
            acted = yield Act(step)
        if isinstance(acted, NotRun):
            return (yield from _stop(step, Phase.PAUSED if isinstance(acted, Pausing) else Phase.REFUSED, str(acted)))
        verdict = yield from _settle(settle)
        if verdict.met:
            yield Record(step, Phase.DONE, verdict.why)
            return None
        fails = Phase.REFUSED if verdict.undone else Phase.STUCK
        why = f"{verdict.why}; {acted}" if acted else verdict.why
        if not (verdict.transient and step.gate_timeout):
            return (yield from _stop(step, fails, why))
        # What was in its way has to go first, and then a little time.
        gate = Verdict(False, why)
    return (yield from _stop(step, fails, f"{gate.why}, after {len(_PAUSES)} attempts"))


def _settle(settle: Settle) -> Generator[Effect, Any, Verdict]:
    """Wait for a step's checks. If they fail and the gate of its remedy holds, run the remedy and wait once more."""
    step, remedy = settle.step, settle.step.remedy
    verdict: Verdict = yield settle
    if verdict.met or remedy is None:
        return verdict
    facts = yield Observe(step, step.reads | step.gate_reads)
    if first_unmet(remedy.gate, facts).met:
        # The journal records the remedy as another attempt at the same step.
        acted = yield Act(replace(step, title=remedy.title, act=remedy.act))
        if not isinstance(acted, NotRun):
            verdict = yield settle
    return verdict


def _stop(step: Step, phase: Phase, why: str) -> Generator[Effect, Any, Stopped]:
    yield Record(step, phase, why)
    return Stopped(step, phase, why)
