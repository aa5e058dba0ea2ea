"""The state machine that executes a lane's steps, as a generator of effects. No I/O, no clock and no ``finally``.

The caller performs each effect and sends back the result: facts, a verdict or None. The caller may be killed at any
effect; another process then continues from the journal.
"""

from __future__ import annotations

from collections.abc import Generator
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Any

from pvefleet.cluster.verdict import Blocker, Check, Verdict, first_unmet
from pvefleet.engine.steps import Lane, Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests.transfers import TRANSFERS
from pvefleet.facts.observation import ProblemKind, observations_in
from pvefleet.facts.runs.detached import TASKS
from pvefleet.facts.section import Reads

_RETRY_DELAYS = (0.0, 1.0, 3.0, 9.0, 27.0)
"""For each attempt at a step that failed transiently: seconds for which the gate must pass before the attempt."""
_CUT_SHORT_TIMEOUT = 30.0
"""Seconds to wait for the effect of a step whose last commands were skipped."""


class Phase(StrEnum):
    """The state of a step, as recorded in the journal."""

    INTENT = "intent"
    """The commands are about to run, or are running."""
    RESULT = "result"
    """The commands have ended, but their effect has not been verified yet."""
    DONE = "done"
    """The step has acted, and its checks pass."""
    ALREADY = "already"
    """The step was skipped, because its effect already existed."""
    SKIPPED = "skipped"
    """The step was not needed or would have lost data, according to a decision that a resumed run keeps."""
    REFUSED = "refused"
    """The gate failed, and the step has not acted."""
    STUCK = "stuck"
    """The step has acted, but its checks did not pass in time."""
    PAUSED = "paused"
    """A pause was requested before the step acted."""


COMPLETED_PHASES = frozenset({Phase.DONE, Phase.ALREADY, Phase.SKIPPED})
"""The phases in which a step is complete."""


@dataclass(frozen=True, slots=True)
class Observe:
    """Effect: poll the cluster and send back the facts.

    With *allow_cached*, a poll from a moment ago is good enough.
    """

    step: Step
    reads: Reads
    allow_cached: bool = False


@dataclass(frozen=True, slots=True)
class Act:
    """Effect: journal the intent and run the step's commands, until they end or their outcome is unknown.

    The result is None, :class:`NotRun` or :class:`Failed`. A failed command alone does not fail the step: its checks
    decide.
    """

    step: Step


@dataclass(frozen=True, slots=True)
class Settle:
    """Effect: poll until all checks have passed for the step's ``stable_for``, and send back the last verdict.

    *next_reads* holds the sections that the next step needs first. A poll that may be the last one reads these too.
    """

    step: Step
    checks: tuple[Check, ...]
    next_reads: Reads = frozenset()


@dataclass(frozen=True, slots=True)
class AwaitGate:
    """Effect: poll until the gate has passed for *stable_for* seconds or ``gate_timeout`` expires; send back the
    verdict.
    """

    step: Step
    stable_for: float


@dataclass(frozen=True, slots=True)
class Record:
    """Effect: journal the outcome of a step."""

    step: Step
    phase: Phase
    why: str = ""


Effect = Observe | Act | Settle | AwaitGate | Record


@dataclass(frozen=True, slots=True)
class History:
    """The step ids of earlier attempts, according to the journal.

    Attributes:
        in_progress: steps whose commands may still be running.
        acted: steps that have acted, or may have.
        ended: steps that are complete.
        skipped: the steps of *ended* that were not needed.
        overdue: the steps of *in_progress* whose timeout has passed since they acted.
    """

    in_progress: frozenset[str] = frozenset()
    acted: frozenset[str] = frozenset()
    ended: frozenset[str] = frozenset()
    skipped: frozenset[str] = frozenset()
    overdue: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class Stopped:
    """The step at which a lane stopped, and why. The phase is REFUSED, STUCK or PAUSED."""

    step: Step
    phase: Phase
    why: str
    blocker: Blocker | None = None


class NotRun(str):
    """A result of :class:`Act`: the reason why the step's commands were not run."""


class Pausing(NotRun):
    """Nothing was run, because a pause was requested."""


class Declined(NotRun):
    """A script refused to act, for this reason. The step counts as not run, even if earlier commands prepared it."""


class Withheld(NotRun):
    """A revert was not run, because it would lose data. The step is skipped, so that the run can close."""


class Delayed(NotRun):
    """Nothing was changed yet because of a lock, and the gate must be checked again."""


class Failed(str):
    """A result of :class:`Act`: the error message of a command that failed."""


class CutShort(Failed):
    """A command has failed, and the step's remaining commands were skipped."""


def pending_steps(lane: Lane, history: History, *, with_finished: bool = False) -> list[Step]:
    """Return the steps that an attempt drives: the unfinished steps, and the finished steps that only check.

    A step with ``restored_by`` is omitted once the restoring step has started. *with_finished* adds the finished steps
    with commands whose effect should still exist.
    """
    started = history.acted | history.ended
    return [
        step
        for step in lane.steps
        if not (step.restored_by in started or step.id in history.skipped)
        and not (step.id in history.ended and (step.trust_journal or (step.act and not with_finished)))
    ]


def drive_lane(lane: Lane, history: History) -> Generator[Effect, Any, Stopped | None]:
    """Yield the effects of a lane in order. Return where the lane stopped, or None if it completed.

    On resume, a step with an intent but no outcome is waited for first, because its commands may still be running.
    A finished step never acts again. If it has no commands, its checks must still pass.
    """
    steps, skipped = pending_steps(lane, history), set(history.skipped)
    # Nothing acts between two finished checks, so one poll serves them all.
    reads = Reads().union(*(step.reads for step in steps if step.id in history.ended))
    facts: ClusterFacts | None = None
    for index, step in enumerate(steps):
        if step.skipped_with in skipped:
            yield Record(step, Phase.SKIPPED)
            continue
        if step.skip_if is not None:
            if undecided := (yield from _decide(step, step.skip_if, skipped)):
                return undecided
            continue
        if step.id in history.ended:
            if facts is None:
                facts = yield Observe(step, reads)
            if first_unmet(step.done, facts).met:
                continue
        following = (next_step for next_step in steps[index + 1 : index + 2] if next_step.allow_cached_facts)
        ahead = Reads().union(*(next_step.reads | next_step.gate_reads for next_step in following))
        stopped = yield from _drive_step(step, ahead, history)
        if stopped is not None:
            return stopped
        facts = None
    return None


def _decide(step: Step, skip_if: Check, skipped: set[str]) -> Generator[Effect, Any, Stopped | None]:
    """Make a step's decision on a poll that passes its gate, and add the step to *skipped* if *skip_if* is met."""
    observe = Observe(step, step.reads | step.gate_reads)
    facts = yield observe
    gate = first_unmet(step.gate, facts)
    if not gate.met and (gate := (yield AwaitGate(step, 0.0))).met:
        facts = yield observe
        gate = first_unmet(step.gate, facts)
    if not gate.met:
        return (yield from _stop(step, Phase.REFUSED, gate.why, gate.blocker))
    verdict = skip_if(facts)
    if verdict.met:
        skipped.add(step.id)
    yield Record(step, Phase.SKIPPED if verdict.met else Phase.ALREADY, verdict.why)
    return None


def _is_inconclusive(step: Step, facts: ClusterFacts) -> bool:
    """Return whether this single poll would refuse the step although one of its sources timed out or failed.

    A step that requires a period of stability gets no second poll, and neither does a sign of life.
    """
    if step.gate_timeout or step.stable_for or step.allow_cached_facts or first_unmet(step.done, facts).met:
        return False
    gate = first_unmet(step.gate, facts)
    if gate.met or gate.final or any(proof.alive for proof in facts.proofs):
        return False
    kinds = {seen.kind for node in facts.responding_nodes for seen in observations_in(node)}
    return not kinds.isdisjoint({ProblemKind.TIMED_OUT, ProblemKind.FAILED})


def _data_loss(step: Step, facts: ClusterFacts) -> str:
    """Return why a data check skips the step. While the gate fails too, the cause may be the same and may clear."""
    verdict = first_unmet(step.data_checks, facts)
    return verdict.why if not verdict.met and (verdict.final or first_unmet(step.gate, facts).met) else ""


def _drive_step(step: Step, next_reads: Reads, history: History) -> Generator[Effect, Any, Stopped | None]:
    settle, in_progress = Settle(step, step.done + step.settled, next_reads), step.id in history.in_progress
    if in_progress:
        had_no_effect = step.id in history.overdue and (yield from _had_no_effect(step))
        verdict = yield from _settle(_shortened(settle) if had_no_effect else settle)
        if verdict.met:
            yield Record(step, Phase.DONE)
            return None
    reads = step.reads | step.gate_reads
    facts = yield Observe(step, reads, allow_cached=step.allow_cached_facts)
    if _is_inconclusive(step, facts):
        facts = yield Observe(step, reads)
    if first_unmet(step.done, facts).met:
        if in_progress:
            unsettled = first_unmet(step.settled, facts)
            return (yield from _stop(step, Phase.STUCK, unsettled.why or verdict.why, unsettled.blocker))
        yield Record(step, Phase.ALREADY)
        return None
    if _data_loss(step, facts) and (why := _data_loss(step, facts := (yield Observe(step, reads)))):
        yield Record(step, Phase.SKIPPED, why)
        return None
    step = replace(step, gate=step.gate + step.data_checks) if step.data_checks else step
    gate, failure_phase = first_unmet(step.gate, facts), Phase.REFUSED
    may_clear = gate.needs_second_poll if gate.final else step.allow_cached_facts or gate.transient
    if may_clear and not (gate.met or step.gate_timeout or step.stable_for):
        # Poll again in case the problem has cleared, unless the step requires a period of stability.
        gate = first_unmet(step.gate, (yield Observe(step, reads)))
    for pause in _RETRY_DELAYS:
        if not gate.met and step.gate_timeout:
            gate = yield AwaitGate(step, pause)
            # The operation that blocked the gate may have done this step's work, and so closed the gate permanently.
            if (gate.met or gate.final) and first_unmet(step.done, (yield Observe(step, reads, allow_cached=True))).met:
                yield Record(step, Phase.ALREADY)
                return None
        if not gate.met:
            return (yield from _stop(step, failure_phase, gate.why, gate.blocker))
        outcome: NotRun | Failed | None = yield Act(step)
        while isinstance(outcome, Delayed):
            facts = yield Observe(step, reads)
            if first_unmet(step.done, facts).met:
                yield Record(step, Phase.ALREADY)
                return None
            gate = first_unmet(step.gate, facts)
            if not gate.met and step.gate_timeout:
                gate = yield AwaitGate(step, pause)
            if not gate.met:
                return (yield from _stop(step, failure_phase, gate.why, gate.blocker))
            outcome = yield Act(step)
        if isinstance(outcome, Withheld):
            yield Record(step, Phase.SKIPPED, str(outcome))
            return None
        if isinstance(outcome, NotRun):
            return (
                yield from _stop(step, Phase.PAUSED if isinstance(outcome, Pausing) else Phase.REFUSED, str(outcome))
            )
        verdict = yield from _settle(_shortened(settle) if isinstance(outcome, CutShort) else settle)
        if not verdict.met:
            verdict = yield from _retry_verbosely(step, settle, verdict)
        if verdict.met:
            yield Record(step, Phase.DONE, verdict.why)
            return None
        failure_phase = Phase.REFUSED if verdict.undone else Phase.STUCK
        why = f"{verdict.why}; {outcome}" if outcome else verdict.why
        if not (verdict.transient and step.gate_timeout):
            return (yield from _stop(step, failure_phase, why))
        # Before the next attempt, wait for the gate and then for the retry delay.
        gate = Verdict(False, why)
    return (yield from _stop(step, failure_phase, f"{gate.why}, after {len(_RETRY_DELAYS)} attempts"))


def _had_no_effect(step: Step) -> Generator[Effect, Any, bool]:
    """Poll whether the step's effect is missing, and neither a task nor a booting node can still bring it."""
    facts = yield Observe(step, step.reads | step.gate_reads | ({TASKS, TRANSFERS} if step.transfers else {TASKS}))
    tasks = (node.detached.value if node.detached else None for node in facts.nodes)
    is_idle = all(found is not None and not any(task.running for task in found) for found in tasks)
    # A transfer may be the work of HA or of the replication scheduler.
    if step.transfers and step.transfers.may_be_running(facts):
        is_idle = False
    return not first_unmet(step.done, facts).met and (is_idle or first_unmet(step.gate, facts).met)


def _shortened(settle: Settle) -> Settle:
    """Return *settle* without the long wait for work that has never started."""
    timeout = min(settle.step.timeout, _CUT_SHORT_TIMEOUT + settle.step.stable_for)
    return replace(settle, step=replace(settle.step, timeout=timeout))


def _settle(settle: Settle) -> Generator[Effect, Any, Verdict]:
    """Wait for a step's checks. If they fail and the gate of its remedy holds, run the remedy and wait once more."""
    step, remedy = settle.step, settle.step.remedy
    verdict: Verdict = yield settle
    if verdict.met or remedy is None:
        return verdict
    facts = yield Observe(step, step.reads | step.gate_reads)
    if first_unmet(remedy.gate, facts).met:
        # The journal records the remedy as another attempt at the same step.
        outcome = yield Act(replace(step, title=remedy.title, act=remedy.act))
        if not isinstance(outcome, NotRun):
            verdict = yield settle
    return verdict


def _retry_verbosely(step: Step, settle: Settle, failed: Verdict) -> Generator[Effect, Any, Verdict]:
    """Run the step's verbose retry if it applies and the gate still holds. Otherwise, return the verdict *failed*."""
    retry = step.verbose_retry
    if retry is None:
        return failed
    facts = yield Observe(step, step.reads | step.gate_reads | retry.reads)
    commands = retry.select(facts, step.act)
    if not (commands and first_unmet(step.gate, facts).met):
        return failed
    # The journal records the retry as another attempt at the same step.
    outcome = yield Act(replace(step, title=f"{step.title}, again with debug output", act=commands))
    if isinstance(outcome, NotRun):
        return failed
    verdict: Verdict = yield settle
    return replace(verdict, why=retry.succeeded) if verdict.met else verdict


def _stop(step: Step, phase: Phase, why: str, blocker: Blocker | None = None) -> Generator[Effect, Any, Stopped]:
    yield Record(step, phase, why)
    return Stopped(step, phase, why, blocker)
