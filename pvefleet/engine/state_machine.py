"""The state machine that executes a lane's steps, as a generator of effects. No I/O, no clock and no ``finally``.

The caller performs each effect and sends back the result: facts, a verdict or None. The caller may be killed at any
effect; another process then continues from the journal.

An action or a verification passes through five phases, each of which may end the step:

1. *Resume:* if the step was interrupted while acting, wait for its checks, because its commands may still be running.
2. *Need:* poll the nodes. The step is complete if its ``done`` checks pass, and skipped if a data check fails.
3. *Gate:* evaluate the gate, and wait for it up to ``gate_timeout``. If it fails, the step is *refused*.
4. *Act:* journal the intent and run the commands.
5. *Verify:* poll until ``done`` and ``settled`` pass. If they do not, try the remedy and the verbose retry; the step is
   then *stuck*. After a transient failure, a step with a ``gate_timeout`` returns to phase 3.

Every wait ends early with :class:`NodeLost` if a node that the step depends on has died.
"""

from __future__ import annotations

from collections.abc import Generator, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import partial
from typing import Any

from pvefleet.engine.lanes import Lane
from pvefleet.engine.steps import ActionStep, DecisionStep, OnResume, Step, StepWithGoal, VerificationStep
from pvefleet.facts.base import BASE
from pvefleet.facts.observation import ProblemKind, observations_in
from pvefleet.facts.runs.detached import TASKS
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import Blocker, Question, Verdict, evaluate, first_unmet, unmet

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

    The poll answers the step's checks and the further *questions*. With *allow_cached*, a poll from a moment ago is
    good enough.
    """

    step: Step
    questions: tuple[Question, ...] = ()
    allow_cached: bool = False


@dataclass(frozen=True, slots=True)
class Act:
    """Effect: journal the intent and run the step's commands, until they end or their outcome is unknown.

    The result is None, :class:`NotRun` or :class:`Failed`. A failed command alone does not fail the step: its checks
    decide.
    """

    step: StepWithGoal


@dataclass(frozen=True, slots=True)
class Settle:
    """Effect: poll until the step's goal has held for its ``stable_for`` or *timeout* expires; send back the verdict.

    A poll that may be the last one also reads what the step *following* needs first.
    """

    step: StepWithGoal
    timeout: float
    following: Step | None = None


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


class NodeLost(Verdict):
    """A result of a wait: a node that the step depends on has died. The step must not act again in this attempt."""


@dataclass(frozen=True, slots=True)
class _Ending:
    """How a step ends: the phase to journal, and why."""

    phase: Phase
    why: str = ""
    blocker: Blocker | None = None


def pending_steps(lane: Lane, history: History, *, with_finished: bool = False) -> list[Step]:
    """Return the steps that an attempt drives: the unfinished steps, and the finished verifications.

    *with_finished* adds the finished actions whose effect should still exist.
    """
    return [step for step in lane.steps if _is_pending(step, history, with_finished)]


def _is_pending(step: Step, history: History, with_finished: bool) -> bool:
    if step.id in history.skipped:
        return False
    # A temporary setting is not made again once its revert has started.
    if isinstance(step, ActionStep) and step.restored_by in history.acted | history.ended:
        return False
    if step.id not in history.ended:
        return True
    if isinstance(step, DecisionStep) or step.on_resume is OnResume.TRUST_JOURNAL:
        return False
    return with_finished or isinstance(step, VerificationStep)


def drive_lane(lane: Lane, history: History) -> Generator[Effect, Any, Stopped | None]:
    """Yield the effects of a lane in order. Return where the lane stopped, or None if it completed.

    A finished action never acts again. The checks of a finished verification must still pass.
    """
    steps = pending_steps(lane, history)
    decisions = (step for step in lane.steps if isinstance(step, DecisionStep))
    to_skip = {name for decision in decisions if decision.id in history.skipped for name in decision.skips}
    # Nothing acts between two finished verifications, so one poll serves them all.
    finished = tuple(question for step in steps if step.id in history.ended for question in step.questions)
    cluster: Cluster | None = None
    for index, step in enumerate(steps):
        if step.id in to_skip:
            ending = _Ending(Phase.SKIPPED)
        elif isinstance(step, DecisionStep):
            ending = yield from _decide(step)
            if ending.phase is Phase.SKIPPED:
                to_skip.update(step.skips)
        else:
            if step.id in history.ended:
                cluster = cluster or (yield Observe(replace(step, base=BASE), finished))
                if step.is_done(cluster):
                    continue
            ending = yield from _drive_step(step, _served_ahead(steps[index + 1 :]), history)
            cluster = None
        yield Record(step, ending.phase, ending.why)
        if ending.phase not in COMPLETED_PHASES:
            return Stopped(step, ending.phase, ending.why, ending.blocker)
    return None


def _served_ahead(following: Sequence[Step]) -> Step | None:
    """Return the next step, if it may take its facts from the last poll of the current step."""
    if following and not isinstance(following[0], DecisionStep) and following[0].allow_cached_facts:
        return following[0]
    return None


def _decide(step: DecisionStep) -> Generator[Effect, Any, _Ending]:
    """Make a decision on a poll that passes its gate."""
    cluster = yield Observe(step)
    gate = first_unmet(step.gate, cluster)
    if not gate.met:
        gate = yield AwaitGate(step, 0.0)
        if gate.met:
            cluster = yield Observe(step)
            gate = first_unmet(step.gate, cluster)
    if not gate.met:
        return _Ending(Phase.REFUSED, gate.why, gate.blocker)
    verdict = evaluate(step.skip_if, cluster)
    return _Ending(Phase.SKIPPED if verdict.met else Phase.ALREADY, verdict.why)


def _drive_step(step: StepWithGoal, following: Step | None, history: History) -> Generator[Effect, Any, _Ending]:
    """Take an action or a verification through the five phases."""
    settle = Settle(step, step.timeout, following)
    interrupted: Verdict | None = None
    if step.id in history.in_progress:
        interrupted = yield from _resume(settle, is_overdue=step.id in history.overdue)
        if interrupted.met:
            return _Ending(Phase.DONE)
        if isinstance(interrupted, NodeLost):
            return _Ending(Phase.STUCK, interrupted.why)

    cluster = yield from _check_need(step, interrupted)
    if isinstance(cluster, _Ending):
        return cluster

    gate = yield from _evaluate_gate(step, cluster)
    failure = Phase.REFUSED
    for delay in _RETRY_DELAYS:
        if ending := (yield from _pass_gate(step, gate, delay, failure)):
            return ending

        error = yield from _act(step, delay, failure)
        if isinstance(error, _Ending):
            return error

        verdict = yield from _verify(settle, error)
        if verdict.met:
            return _Ending(Phase.DONE, verdict.why)
        failure = Phase.REFUSED if verdict.undone else Phase.STUCK
        # Before another attempt, the gate must pass again.
        gate = unmet(f"{verdict.why}; {error}" if error else verdict.why)
        if not (verdict.transient and step.gate_timeout):
            return _Ending(failure, gate.why)
    return _Ending(failure, f"{gate.why}, after {len(_RETRY_DELAYS)} attempts")


def _resume(settle: Settle, *, is_overdue: bool) -> Generator[Effect, Any, Verdict]:
    """Phase 1: wait for the effect of an interrupted attempt."""
    if is_overdue and (yield from _had_no_effect(settle.step)):
        settle = _shortened(settle)
    return (yield from _settle(settle))


def _had_no_effect(step: StepWithGoal) -> Generator[Effect, Any, bool]:
    """Poll whether the step's effect is missing, and neither a task nor a booting node can still bring it."""
    cluster: Cluster = yield Observe(step, (partial(_is_idle, step),))
    return not step.is_done(cluster) and (_is_idle(step, cluster) or first_unmet(step.gate, cluster).met)


def _is_idle(step: StepWithGoal, cluster: Cluster) -> bool:
    tasks = [node[TASKS] for node in cluster.nodes]
    # A transfer may be the work of HA or of the replication scheduler.
    if step.transfers and step.transfers.may_be_running(cluster):
        return False
    return all(found.is_read and not any(task.running for task in found.value) for found in tasks)


def _check_need(step: StepWithGoal, interrupted: Verdict | None) -> Generator[Effect, Any, Cluster | _Ending]:
    """Phase 2: return the facts for the gate, or how the step ends if it must not act.

    *interrupted* is the verdict of phase 1, if that has run.
    """
    cluster: Cluster = yield Observe(step, allow_cached=step.allow_cached_facts)
    if _is_inconclusive(step, cluster):
        cluster = yield Observe(step)
    if step.is_done(cluster):
        if interrupted is None:
            return _already_done(step, cluster)
        unsettled = first_unmet(step.goal, cluster)
        return _Ending(Phase.STUCK, unsettled.why or interrupted.why, unsettled.blocker)
    if _data_loss(step, cluster):
        # A skip is final, so a second poll must confirm it.
        cluster = yield Observe(step)
        if why := _data_loss(step, cluster):
            return _Ending(Phase.SKIPPED, why)
    return cluster


def _is_inconclusive(step: StepWithGoal, cluster: Cluster) -> bool:
    """Return whether this single poll would refuse the step although one of its sources timed out or failed.

    A step that requires a period of stability gets no second poll, and neither does a sign of life.
    """
    if step.gate_timeout or step.stable_for or step.allow_cached_facts or step.is_done(cluster):
        return False
    gate = first_unmet(step.gate, cluster)
    if gate.met or gate.final or any(proof.alive for proof in cluster.proofs):
        return False
    kinds = {seen.kind for node in cluster.responding_nodes for seen in observations_in(node)}
    return not kinds.isdisjoint({ProblemKind.TIMED_OUT, ProblemKind.FAILED})


def _already_done(step: StepWithGoal, cluster: Cluster) -> _Ending:
    if isinstance(step, VerificationStep) and step.note:
        return _Ending(Phase.ALREADY, step.note(cluster))
    return _Ending(Phase.ALREADY)


def _data_loss(step: StepWithGoal, cluster: Cluster) -> str:
    """Return why a data check skips the step. While the gate fails too, the cause may be the same and may clear."""
    if not isinstance(step, ActionStep):
        return ""
    verdict = first_unmet(step.data_checks, cluster)
    return verdict.why if not verdict.met and (verdict.final or first_unmet(step.gate, cluster).met) else ""


def _evaluate_gate(step: StepWithGoal, cluster: Cluster) -> Generator[Effect, Any, Verdict]:
    """Phase 3: return the gate's verdict. A failure that may have cleared gets a second poll.

    A step that waits for its gate needs no second poll, and a step that requires a period of stability gets none.
    """
    gate = first_unmet(step.preconditions, cluster)
    if gate.met or step.gate_timeout or step.stable_for:
        return gate
    may_have_cleared = gate.needs_second_poll if gate.final else step.allow_cached_facts or gate.transient
    if may_have_cleared:
        return first_unmet(step.preconditions, (yield Observe(step)))
    return gate


def _pass_gate(
    step: StepWithGoal, gate: Verdict, delay: float, failure: Phase
) -> Generator[Effect, Any, _Ending | None]:
    """Phase 3: wait until a failed *gate* has passed for *delay* seconds. Return how the step ends, or None to act."""
    if not gate.met and step.gate_timeout:
        gate = yield AwaitGate(step, delay)
        # The operation that blocked the gate may have done this step's work, and so closed the gate permanently.
        if gate.met or gate.final:
            cluster = yield Observe(step, allow_cached=True)
            if step.is_done(cluster):
                return _already_done(step, cluster)
    return None if gate.met else _Ending(failure, gate.why, gate.blocker)


def _act(step: StepWithGoal, delay: float, failure: Phase) -> Generator[Effect, Any, _Ending | Failed | None]:
    """Phase 4: run the commands. Return the error of a failed command, or how the step ends if nothing was run."""
    outcome: NotRun | Failed | None = yield Act(step)
    while isinstance(outcome, Delayed):
        cluster = yield Observe(step)
        if step.is_done(cluster):
            return _already_done(step, cluster)
        gate = first_unmet(step.preconditions, cluster)
        if not gate.met and step.gate_timeout:
            gate = yield AwaitGate(step, delay)
        if not gate.met:
            return _Ending(failure, gate.why, gate.blocker)
        outcome = yield Act(step)
    if isinstance(outcome, Withheld):
        return _Ending(Phase.SKIPPED, str(outcome))
    if isinstance(outcome, Pausing):
        return _Ending(Phase.PAUSED, str(outcome))
    if isinstance(outcome, NotRun):
        return _Ending(Phase.REFUSED, str(outcome))
    return outcome


def _verify(settle: Settle, error: Failed | None) -> Generator[Effect, Any, Verdict]:
    """Phase 5: wait for the step's goal, and try the verbose retry if it is missed."""
    verdict = yield from _settle(_shortened(settle) if isinstance(error, CutShort) else settle)
    if verdict.met or isinstance(verdict, NodeLost):
        return verdict
    return (yield from _retry_verbosely(settle, verdict))


def _shortened(settle: Settle) -> Settle:
    """Return *settle* without the long wait for work that has never started."""
    return replace(settle, timeout=min(settle.timeout, _CUT_SHORT_TIMEOUT + settle.step.stable_for))


def _settle(settle: Settle) -> Generator[Effect, Any, Verdict]:
    """Wait for a step's checks. If they fail and the gate of its remedy holds, run the remedy and wait once more."""
    step = settle.step
    verdict: Verdict = yield settle
    if verdict.met or isinstance(verdict, NodeLost) or not isinstance(step, ActionStep) or step.remedy is None:
        return verdict
    cluster = yield Observe(step, step.remedy.gate)
    if first_unmet(step.remedy.gate, cluster).met:
        # The journal records the remedy as another attempt at the same step.
        outcome = yield Act(replace(step, title=step.remedy.title, act=step.remedy.act))
        if not isinstance(outcome, NotRun):
            verdict = yield settle
    return verdict


def _retry_verbosely(settle: Settle, failed: Verdict) -> Generator[Effect, Any, Verdict]:
    """Run the step's verbose retry if it applies and the gate still holds. Otherwise, return the verdict *failed*."""
    step = settle.step
    if not isinstance(step, ActionStep) or step.verbose_retry is None:
        return failed
    retry = step.verbose_retry
    cluster = yield Observe(step, (lambda polled: retry.select(polled, step.act),))
    commands = retry.select(cluster, step.act)
    if not (commands and first_unmet(step.preconditions, cluster).met):
        return failed
    # The journal records the retry as another attempt at the same step.
    outcome = yield Act(replace(step, title=f"{step.title}, again with debug output", act=commands))
    if isinstance(outcome, NotRun):
        return failed
    verdict: Verdict = yield settle
    return replace(verdict, why=retry.succeeded) if verdict.met else verdict
