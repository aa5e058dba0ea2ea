"""Compare a stopped run with the present cluster, and decide what a resume, undo or abort may still do. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from pvefleet.engine import manual_changes, reverts
from pvefleet.engine.demands import answer
from pvefleet.engine.identity_gates import ExpectedObjects, checked_targets
from pvefleet.engine.journal import Entry, Header, step_history
from pvefleet.engine.lanes import Lane, actions_of, steps_and_undo_steps, steps_of
from pvefleet.engine.manual_changes import ManualChanges
from pvefleet.engine.object_states import Observation, observe_objects, sections_for, targets_of
from pvefleet.engine.reports.runs import RunState
from pvefleet.engine.state_machine import History, pending_steps
from pvefleet.engine.steps import (
    ActionStep,
    DecisionStep,
    OnResume,
    Step,
    VerificationStep,
    actions_in,
    is_hidden_if_done,
)
from pvefleet.engine.targets import Access, Target
from pvefleet.facts.base import BASE
from pvefleet.facts.section import Reads
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import Check, Verdict, first_unmet, is_blocked, unmet


@dataclass(frozen=True, slots=True)
class Review:
    """What a takeover of a stopped run would do now.

    Attributes:
        goal: DONE for a resume, UNDONE for an undo, and CLEANED for an abort.
        lanes, history: what the scheduler executes.
        expected: the objects that the steps may act on.
        remaining: the steps that are left, each with the number of its lane.
        lapsed: the finished steps whose effect is gone, each with what was observed instead.
        blocked: the steps that must not act, each with the reason. A resume stops there, and a revert leaves them out.
        skipped: the steps whose data checks fail now, each with the reason. They are checked again when they are due.
        changed: why the consent to discard an object has expired, by target.
        to_be_created: the keys of the objects that a remaining step creates or replaces.
        consented: the objects to journal if the takeover goes ahead.
    """

    goal: RunState
    facts: Cluster
    lanes: tuple[Lane, ...]
    history: History
    expected: ExpectedObjects
    remaining: tuple[tuple[int, Step], ...]
    lapsed: tuple[tuple[Step, str], ...]
    blocked: tuple[tuple[Step, str], ...]
    skipped: tuple[tuple[Step, str], ...]
    changed: Mapping[Target, str]
    to_be_created: frozenset[str]
    consented: Observation

    @property
    def new_losses(self) -> tuple[str, ...]:
        """The reasons why the run's consent does not cover what the remaining steps discard."""
        actions = actions_in(step for _, step in self.remaining)
        return (*self.changed.values(), *(step.unlisted_loss for step in actions if step.unlisted_loss))

    def changes_since(self, shown: Review) -> Iterator[str]:
        """Yield why the consent to the earlier review *shown* does not cover what the remaining steps discard."""
        yield from (why for target, why in self.changed.items() if target not in shown.changed)
        if manual_changes.seconds_since(shown.facts.taken_at, self.facts) <= manual_changes.PROMPT_SECONDS:
            return
        confirmed = (pair for pair in targets_of(step for _, step in self.remaining) if pair[1] in shown.changed)
        yield from manual_changes.why_outdated(confirmed, shown.consented, shown.facts.taken_at, self.facts)

    @property
    def notes(self) -> tuple[str, ...]:
        """A line for each finished step whose effect is gone."""
        return tuple(f"the finished step '{step.title}' is not repeated, although {why}" for step, why in self.lapsed)


def poll_for_review(
    poll: Callable[[Reads], Cluster], reads: Reads, run: tuple[Header, Sequence[Entry], Sequence[Lane]], goal: RunState
) -> Review:
    """Return the review of a run from a poll that has everything that the review asks, and at least *reads*."""
    header, entries, lanes = run
    to_run, _ = _attempt(lanes, entries, goal, now=header.started)
    targets = [target for _, target in targets_of([*steps_of(to_run), *_interrupted_creations(lanes, entries)])]
    if targets:
        reads |= sections_for(targets) | manual_changes.READS | {BASE}
    return answer(partial(review_run, header, entries, lanes, goal=goal), poll, reads)


def _attempt(
    lanes: Sequence[Lane], entries: Sequence[Entry], goal: RunState, *, now: str
) -> tuple[tuple[Lane, ...], History]:
    """Return the lanes that lead to *goal*, and how far they have got."""
    if goal is RunState.DONE:
        return tuple(lanes), reverts.forward_history(lanes, entries)
    if goal is RunState.UNDONE:
        return reverts.undo_lanes(lanes, entries, now=now), History()
    return reverts.abort_lanes(lanes, entries), History()


def _interrupted_creations(lanes: Sequence[Lane], entries: Sequence[Entry]) -> list[ActionStep]:
    """Return the steps that may have created an object which the run could not journal any more."""
    in_progress = step_history(entries).in_progress
    steps = (step for step in actions_in(steps_and_undo_steps(lanes)) if step.id in in_progress)
    return [step for step in steps if any(target.access is Access.CREATES for target in step.targets)]


def review_run(
    header: Header, entries: Sequence[Entry], lanes: Sequence[Lane], cluster: Cluster, goal: RunState
) -> Review:
    """Return the review of the run with the original *lanes*."""
    evidence = ManualChanges.of_run(header, entries, cluster)
    to_run, history = _attempt(lanes, entries, goal, now=cluster.taken_at)
    interrupted = _interrupted_creations(lanes, entries)
    steps = [*steps_of(to_run), *interrupted]
    recreated = {target.key: evidence.why_recreated(step, target) for step, target in targets_of(steps)}
    expected = ExpectedObjects(
        {key: recorded.state for key, recorded in evidence.recorded.items()},
        {key: why for key, why in recreated.items() if why},
    )
    adopted = expected.adopt((step for step in interrupted if step.is_done(cluster)), cluster)
    evidence = evidence.with_own_changes(adopted)
    overdue = (step.id for step in steps if step.id in history.in_progress and _is_overdue(step, evidence.stopped_for))
    history = replace(history, overdue=frozenset(overdue))
    is_ending = any(step.id in history.acted for step in actions_of(lane for lane in to_run if lane.final))
    reviewer = _Reviewer(evidence, expected, history, reverts=goal is not RunState.DONE, is_ending=is_ending)
    reviewed = tuple(replace(lane, steps=tuple(reviewer.review_lane(n, lane))) for n, lane in enumerate(to_run))
    confirmed = observe_objects(cluster, (pair for pair in targets_of(steps) if pair[1] in reviewer.changed))
    return Review(
        goal=goal,
        facts=cluster,
        lanes=reviewed,
        history=reviewer.history,
        expected=expected,
        remaining=tuple(reviewer.remaining),
        lapsed=tuple(reviewer.lapsed),
        blocked=tuple(reviewer.blocked),
        skipped=tuple(reviewer.skipped),
        changed=reviewer.changed,
        to_be_created=frozenset(reviewer.to_be_created),
        consented=replace(confirmed, objects={**adopted.objects, **confirmed.objects}),
    )


def _is_overdue(step: Step, seconds: float) -> bool:
    """Return whether the timeout of *step* has expired after *seconds*. A remedy is meant to follow the whole wait."""
    if isinstance(step, DecisionStep) or (isinstance(step, ActionStep) and step.remedy):
        return False
    return seconds > step.timeout


def effect_remains(cluster: Cluster, *, finished: ActionStep) -> Verdict:
    """Check the effect of a finished step, for a later step that depends on it."""
    verdict = first_unmet(finished.done, cluster)
    return verdict if verdict.met else unmet(f"it depends on the finished step '{finished.title}', but {verdict.why}")


def _depending_on(step: ActionStep, finished: Sequence[ActionStep]) -> ActionStep:
    gate: tuple[Check, ...] = (*(partial(effect_remains, finished=earlier) for earlier in finished), *step.gate)
    return replace(step, gate=gate, base=BASE)


@dataclass
class _Reviewer:
    """Collects the fields of :class:`Review`, lane by lane.

    Attributes:
        is_ending: a final lane has acted, and may have reversed what the earlier lanes did.
    """

    evidence: ManualChanges
    expected: ExpectedObjects
    history: History
    reverts: bool
    is_ending: bool
    remaining: list[tuple[int, Step]] = field(default_factory=list)
    lapsed: list[tuple[Step, str]] = field(default_factory=list)
    blocked: list[tuple[Step, str]] = field(default_factory=list)
    skipped: list[tuple[Step, str]] = field(default_factory=list)
    changed: dict[Target, str] = field(default_factory=dict)
    to_be_created: set[str] = field(default_factory=set)

    def review_lane(self, number: int, lane: Lane) -> Iterator[Step]:
        """Yield the lane's steps, of which at most one is replaced by a step that stops the lane."""
        stop, why, doubtful = self._check_finished_steps(lane)
        pending = {step.id for step in pending_steps(lane, self.history)} - self.history.ended
        has_stopped = False
        for step in lane.steps:
            if has_stopped or step.id not in pending:
                yield step
            elif not isinstance(step, ActionStep):
                self._note_pending_check(number, step)
                yield step
            elif step is not stop and (checks := self._proof_of_manual_completion(step)):
                yield replace(step, done=checks, settled=())
            elif reason := why if step is stop else self._check_pending_action(number, step):
                self.blocked.append((step, reason))
                has_stopped = not self.reverts
                yield self._blocked(step, reason)
            elif doubtful and self._has_work(step):
                yield _depending_on(step, doubtful)
                doubtful = doubtful if step.id in self.history.in_progress else []
            else:
                yield step

    def _check_finished_steps(self, lane: Lane) -> tuple[ActionStep | None, str, list[ActionStep]]:
        """Find the finished steps whose effect is gone. Return the first step that depends on one, and the reason.

        Also return the finished steps that cannot be judged yet, because a later step, such as a reboot, is still at
        work. They are checked before the next command runs.
        """
        steps = actions_in(pending_steps(lane, self.history, with_finished=True))
        unfinished = [(index, step) for index, step in enumerate(steps) if self._has_work(step)]
        positions = {step.id: index for index, step in enumerate(steps)}
        stop, why, repeated, doubtful = None, "", set[str](), list[ActionStep]()
        to_check = self.history.ended - self._superseded_steps(lane)
        for index, step in enumerate(steps):
            if step.id not in to_check:
                continue
            if (verdict := first_unmet(step.done, self.evidence.facts)).met:
                continue
            # A temporary setting matters only until the step that restores it.
            end = positions.get(step.restored_by, len(steps))
            dependent = next((later for position, later in unfinished if index < position < end), None)
            if step.on_resume is OnResume.REPEAT:
                repeated |= {step.id} if dependent else set()
                continue
            is_required = step.on_resume is OnResume.REQUIRE
            if dependent and self._may_be_at_work(dependent):
                doubtful += [step] if is_required else []
                continue
            if dependent or lane.final or not self.is_ending:
                self.lapsed.append((step, verdict.why))
            if dependent and is_required and stop is None:
                stop, why = dependent, effect_remains(self.evidence.facts, finished=step).why
        if stop is None:
            self.history = replace(self.history, ended=self.history.ended - repeated)
        return stop, why, doubtful

    def _superseded_steps(self, lane: Lane) -> set[str]:
        """Return the IDs of the steps before the last finished verification that supersedes them."""
        for index, step in reversed(list(enumerate(lane.steps))):
            check = step.supersedes_if if isinstance(step, VerificationStep) else None
            if check and step.id in self.history.ended and first_unmet((check,), self.evidence.facts).met:
                return {earlier.id for earlier in lane.steps[:index]}
        return set()

    def _may_be_at_work(self, step: ActionStep) -> bool:
        verdict = first_unmet(step.goal, self.evidence.facts)
        has_no_deadline = step.transfers is not None and any(command.queued for command in step.act)
        is_recent = has_no_deadline or self.evidence.stopped_for <= step.timeout
        return step.id in self.history.in_progress and is_recent and not (verdict.met or verdict.final)

    def _has_work(self, step: ActionStep) -> bool:
        return not step.hidden_if_done and step.id not in self.history.ended

    def _proof_of_manual_completion(self, step: ActionStep) -> tuple[Check, ...]:
        """Return the checks that still apply if another task has done the step's work, and otherwise nothing.

        Either ``done`` or ``settled`` reads the result of the run's own task, which stays a failure.
        """
        by_task = [target for target in step.targets if target.task]
        if not (by_task and all(map(self.evidence.was_completed, by_task))) or self._why_replaced(step):
            return ()
        done, settled = (first_unmet(checks, self.evidence.facts) for checks in (step.done, step.settled))
        if done.met:
            return step.done if settled.final else ()
        return step.settled if settled.met and Access.DISCARDS in {target.access for target in by_task} else ()

    def _why_replaced(self, step: ActionStep) -> str:
        cluster, targets = self.evidence.facts, self._existing_targets(step)
        reasons = (self.expected.why_replaced(cluster, step, target, must_exist=self.reverts) for target in targets)
        return next(filter(None, reasons), "")

    def _existing_targets(self, step: ActionStep) -> list[Target]:
        return [target for target in checked_targets(step) if target.key not in self.to_be_created]

    def _follows_work(self, number: int) -> bool:
        """Return whether the lane has a remaining step, which may still reverse an effect that exists now."""
        return bool(self.remaining) and self.remaining[-1][0] == number

    def _note_pending_check(self, number: int, step: VerificationStep | DecisionStep) -> None:
        if not step.is_done(self.evidence.facts) or (self._follows_work(number) and not is_hidden_if_done(step)):
            self.remaining.append((number, step))

    def _check_pending_action(self, number: int, step: ActionStep) -> str:
        """Note what an unfinished step would do. Return why it must not act, or an empty string."""
        effect = first_unmet(step.done, self.evidence.facts)
        is_done = effect.met
        # An earlier step may still reverse the effect, as a shutdown does for the start that follows it.
        follows_work = self._follows_work(number)
        if is_done and (step.hidden_if_done or not follows_work):
            return ""
        if not is_done and (why := self._why_replaced(step)):
            return why
        if not follows_work and not (verdict := first_unmet(step.data_checks, self.evidence.facts)).met:
            self.skipped.append((step, verdict.why))
            return ""
        discarded = [target for target in self._existing_targets(step) if target.access is Access.DISCARDS]
        for target in discarded if not is_done else ():
            # Another attempt is meant to repair what the first has left half done, and that state is gone.
            has_acted = step.id in self.history.acted
            if has_acted and (why := self.evidence.why_newer_data(target, or_running=effect.final)):
                return f"its first attempt did not finish, and {why}"
            if why := self.evidence.why_changed(step, target):
                self.changed[target] = why
        self.to_be_created.update(target.key for target in step.targets if target.access is Access.CREATES)
        self.remaining.append((number, step))
        return ""

    def _blocked(self, step: ActionStep, reason: str) -> ActionStep:
        """Return a step that runs nothing, and at which the lane stops or which a revert leaves out."""
        never = (partial(is_blocked, reason=reason),)
        self.history = replace(self.history, in_progress=self.history.in_progress - {step.id})
        if self.reverts:
            return replace(step, data_checks=never)
        return replace(step, gate=never, done=never, gate_timeout=0.0, data_checks=())
