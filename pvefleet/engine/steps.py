"""The three types of step: an action changes the cluster, a verification waits, and a decision skips steps. No I/O.

A check is a pure function from facts (the data read from the nodes in one poll) to a ``Verdict``. A step is built
whole. Afterwards, only :meth:`with_gate` and :meth:`wrap_done` derive another step from it.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from functools import partial
from typing import Literal, Self, TypedDict

from pvefleet.core.advice import Fix, NextStep
from pvefleet.engine.commands import Command
from pvefleet.engine.consequences import Consequences, QuorumGain
from pvefleet.engine.expected_findings import Expected
from pvefleet.engine.targets import Access, Target
from pvefleet.engine.transfer_watch import Transfers
from pvefleet.facts.base import BASE
from pvefleet.facts.section import Section
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import Check, CheckWrapper, Question, evaluate, first_unmet, is_blocked


class InvalidStep(Exception):
    """A bug in a procedure: the fields of a step, or the steps of a lane, contradict each other."""


class OnResume(Enum):
    """What a resume does with a step that the journal shows as finished."""

    REQUIRE = auto()
    """Check the effect. If it is gone, stop at the lane's next action. A verification waits for its checks again."""
    REPORT = auto()
    """Report if the effect is gone, but continue, because later steps do not need it."""
    TRUST_JOURNAL = auto()
    """Do not check the effect, because later steps invalidate it."""
    REPEAT = auto()
    """Act again if the effect is gone and a later step needs it. Only for harmless commands."""


class RevertedBy(Enum):
    """What runs the step of a :class:`Revert`. Each value includes the values above it."""

    UNDO = auto()
    ABORT = auto()
    LANE = auto()


@dataclass(frozen=True, slots=True)
class Revert:
    """How an action is reverted. Use one of the four constructors; an action without this record is irreversible."""

    step: ActionStep | None
    by: RevertedBy

    @classmethod
    def on_undo(cls, step: ActionStep) -> Revert:
        """The change is lasting. Only ``run.undo`` runs *step*."""
        return cls(step, RevertedBy.UNDO)

    @classmethod
    def on_abort(cls, step: ActionStep) -> Revert:
        """The change outlives a successful run, but not an aborted run: ``run.clean`` runs *step* too."""
        return cls(step, RevertedBy.ABORT)

    @classmethod
    def in_lane(cls, step: ActionStep) -> Revert:
        """The change is temporary, and *step* is a later step of the same lane. An undo or abort runs it early."""
        return cls(step, RevertedBy.LANE)

    @classmethod
    def not_needed(cls) -> Revert:
        """The action leaves nothing to revert, because it only reads or only removes leftovers."""
        return cls(None, RevertedBy.UNDO)

    @property
    def is_temporary(self) -> bool:
        """Whether ``run.clean`` reverts the change."""
        return self.by is not RevertedBy.UNDO


@dataclass(frozen=True, slots=True)
class Remedy:
    """Commands that may complete a step whose checks have timed out. They run only if the *gate* holds."""

    title: str
    gate: tuple[Check, ...]
    act: tuple[Command, ...]


@dataclass(frozen=True, slots=True)
class VerboseRetry:
    """A second attempt at commands that say why they fail only in verbose mode. It must pass the step's gate again.

    *select* returns the verbose form of those commands of the step that need it. *succeeded*
    is reported if the second attempt completes the step.
    """

    select: Callable[[Cluster, Sequence[Command]], tuple[Command, ...]]
    succeeded: str


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """How to explain a failed step. *find* returns the cause and its fix, or no steps.

    *guests* are the VMIDs that *find* examines.
    """

    find: Callable[[Cluster], Fix]
    guests: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class _GatedStep:
    """The fields of every step.

    Attributes:
        id: a name such as ``restart/pve02`` that identifies the step in the journal. It must never change.
        title: the description in the plan and in the progress output.
        base: the base facts of the step's polls. QUORUM and NO_BASE are cheaper, if the checks need no more.
        gate: the pre-checks of this step. If one fails, the step is *refused*, and its lane stops.
        gate_timeout: seconds to wait for a transient gate failure to clear. 0 fails immediately.
        gate_transfers: the operations, such as migrations, that the gate waits for. Their progress is shown, and
            restarts ``gate_timeout``.
        targets: the guests, snapshots and jobs that the step concerns. Before an action, the engine checks that they
            are still the objects that the plan saw.
        diagnosis: if the step has failed, checks the prerequisites of its native operation.
    """

    id: str
    title: str
    base: Section = BASE
    gate: tuple[Check, ...] = ()
    gate_timeout: float = 0.0
    gate_transfers: Transfers | None = None
    targets: tuple[Target, ...] = ()
    diagnosis: Diagnosis | None = None

    @property
    def questions(self) -> tuple[Question, ...]:
        """The functions that the engine evaluates for the step, besides its :attr:`preconditions`."""
        return ()

    @property
    def preconditions(self) -> tuple[Check, ...]:
        """All checks that must pass before the step goes ahead."""
        return self.gate

    def with_gate(self, *checks: Check, timeout: float = 0.0) -> Self:
        """Return the step with further gate checks, for a hazard that its builder cannot know.

        The step waits at least *timeout* seconds for its gate.
        """
        return replace(self, gate=(*self.gate, *checks), gate_timeout=max(self.gate_timeout, timeout))


@dataclass(frozen=True, slots=True, kw_only=True)
class _StepWithGoal(_GatedStep):
    """The fields of the steps that wait for a state of the cluster.

    Attributes:
        done: checks for the step's own lasting effect, independent of events elsewhere. If they pass before the step
            starts, the step is complete at once.
        timeout: seconds to wait for the checks. The step is *stuck* when they expire, and its lane stops.
        transfers: the operations, such as migrations, that the step waits for. Their progress is shown, and restarts
            ``timeout``.
        stable_for: seconds for which the checks must keep passing.
        steady: returns a value that must not change during ``stable_for``. A change restarts that period.
        expects: the findings that the step causes, for which the agent sends no alert until ``timeout`` expires.
        allow_cached_facts: the gate may use a poll from a moment ago. Set this only if the commands are harmless or
            repeat the check themselves, or if the previous step ends by polling everything that the gate needs.
        hidden_if_done: the step rarely has work, so it is shown and journaled only if its ``done`` checks fail.
    """

    done: tuple[Check, ...]
    timeout: float
    transfers: Transfers | None = None
    stable_for: float = 0.0
    steady: Callable[[Cluster], Hashable] | None = None
    expects: tuple[Expected, ...] = ()
    allow_cached_facts: bool = False
    hidden_if_done: bool = False

    @property
    def goal(self) -> tuple[Check, ...]:
        """All checks that the step waits for."""
        return self.done

    @property
    def questions(self) -> tuple[Question, ...]:
        return (*self.goal, self.steady) if self.steady else self.goal

    def is_done(self, cluster: Cluster) -> bool:
        """Return whether the step has nothing to do."""
        return first_unmet(self.done, cluster).met

    def wrap_done(self, wrapper: CheckWrapper) -> Self:
        """Return the step whose ``done`` checks are judged by *wrapper*.

        A lane uses this if one of its later steps, such as a reboot, makes the effect impossible to observe.
        """
        return replace(self, done=(partial(wrapper, checks=self.done),))


@dataclass(frozen=True, slots=True, kw_only=True)
class ActionStep(_StepWithGoal):
    """One change to the cluster, with the checks that allow it and the checks that prove its success.

    Attributes:
        gate: checks that must pass immediately before the commands run. An action must state them, even if empty.
        act: the commands, in order. If one fails or its outcome is unknown, the remaining commands are skipped; in a
            ``parallel`` step, those of its node.
        parallel: the nodes act at the same time, each running its own commands in order.
        continues_after_failure: run the remaining commands after a failed one. Set this only if each command is safe
            without the earlier ones, such as one command per guest.
        cfs_locks: locks in /etc/pve/priv/lock to wait for, besides those that the step's native commands take.
        settled: checks that the cluster is healthy again. They are polled after acting and never cause a skip.
        watch: read-only commands, one per node, that exit as soon as another poll may show something new. They replace
            the pause between two polls, because polls put load on every node.
        timed: the step is a measurement, so its duration is reported even if the first poll finds it done.
        stops_node: the node that the commands reboot or power off.
        consequences: what the commands change for HA or the replication scheduler. The engine refuses the step, or
            skips it in a revert, if a later migration or replication would then overwrite unreplicated data.
        gives_quorum: set if the commands can make /etc/pve writable on a node. The engine lists the guests that start
            then, and refuses the plan and the step unless those starts pass their checks.
        unlisted_loss: what the commands discard besides their ``targets``. A resume cannot check whether that data has
            changed, so it needs the typed confirmation again.
        data_checks: for a step that restores a setting, the checks that protect data. If one fails, the step is
            skipped and reported with its ``repair``, and the lane continues.
        on_resume: what a resume does once the step has finished.
        revert: how the step is reverted, or None if that is impossible.
        atomic: the step either completes or has no effect, and is complete without its neighbors. A run in which only
            such steps have acted is closed after a failure and does not block other runs.
        remedy: tried once if the step has acted and its checks do not pass in time.
        verbose_retry: tried once if the step has acted and has failed.
        repair: the advice if the step has failed, or if a data check has skipped the step.
        leftovers: if the step has acted but not completed, finds the damage that a retry cannot repair, in one more
            poll, and yields the steps that repair the damage.
    """

    gate: tuple[Check, ...] = field()
    act: tuple[Command, ...]
    parallel: bool = False
    continues_after_failure: bool = False
    cfs_locks: tuple[str, ...] = ()
    settled: tuple[Check, ...] = ()
    watch: tuple[Command, ...] = ()
    timed: bool = False
    stops_node: str = ""
    consequences: Consequences | None = None
    gives_quorum: QuorumGain | None = None
    unlisted_loss: str = ""
    data_checks: tuple[Check, ...] = ()
    on_resume: OnResume = OnResume.REQUIRE
    revert: Revert | None = None
    atomic: bool = False
    remedy: Remedy | None = None
    verbose_retry: VerboseRetry | None = None
    repair: Fix = ()
    leftovers: Callable[[Cluster], Iterable[NextStep]] | None = None

    def __post_init__(self) -> None:
        if problem := self._contradiction():
            raise InvalidStep(f"step {self.id} {problem}")

    def _contradiction(self) -> str:
        """Return why the fields make no sense together, or an empty string."""
        if not self.act:
            return "has no commands; use a VerificationStep"
        if not self.done:
            return "has no done check, so it would always be skipped"
        if self.undo and self.undo.id == self.id:
            return "has the same ID as its undo step"
        if self.on_resume is not OnResume.REPEAT:
            return (
                "is not journaled if it has nothing to do, so it needs OnResume.REPEAT" if self.hidden_if_done else ""
            )
        discards_data = self.unlisted_loss or any(target.access is Access.DISCARDS for target in self.targets)
        if discards_data or self.stops_node:
            return "discards data or stops a node, so a resume must not repeat it"
        if self.revert and self.revert.step and not self.revert.is_temporary:
            return "makes a lasting change, which a resume must not repeat after an operator has reverted it"
        return ""

    @property
    def preconditions(self) -> tuple[Check, ...]:
        return self.gate + self.data_checks

    @property
    def goal(self) -> tuple[Check, ...]:
        return self.done + self.settled

    @property
    def undo(self) -> ActionStep | None:
        """The step that reverts this step and is not part of the lane."""
        return self.revert.step if self.revert and self.revert.by is not RevertedBy.LANE else None

    @property
    def restored_by(self) -> str:
        """The ID of the later step of the lane that reverts this step, or an empty string."""
        return self.revert.step.id if self.revert and self.revert.step and self.revert.by is RevertedBy.LANE else ""


@dataclass(frozen=True, slots=True, kw_only=True)
class VerificationStep(_StepWithGoal):
    """A step without commands, which waits until its ``done`` checks pass.

    Attributes:
        on_resume: whether a resume checks the finished step again.
        closes_run: the step checks the outcome of the earlier steps of its lane, which are complete at this point. If
            it fails, the run is closed and releases its lease, even if more steps follow.
        note: returns a text for the journal and the operator, if the checks pass without a wait.
        supersedes_if: if the step has finished and this check passes, a resume trusts the journal for the earlier
            actions of the lane, because the following steps have begun to hide their effects.
    """

    on_resume: Literal[OnResume.REQUIRE, OnResume.TRUST_JOURNAL] = OnResume.REQUIRE
    closes_run: bool = False
    note: Callable[[Cluster], str] | None = None
    supersedes_if: Check | None = None

    def __post_init__(self) -> None:
        if self.on_resume not in (OnResume.REQUIRE, OnResume.TRUST_JOURNAL):
            raise InvalidStep(f"step {self.id} has no commands, so {self.on_resume} does not apply")
        if not (self.done or self.hidden_if_done):
            raise InvalidStep(f"step {self.id} has no done check, so it verifies nothing")

    @property
    def questions(self) -> tuple[Question, ...]:
        return (*self.done, *filter(None, (self.steady, self.note)))


@dataclass(frozen=True, slots=True, kw_only=True)
class DecisionStep(_GatedStep):
    """A step without commands that may skip later steps of its lane. It is journaled and never made again.

    Attributes:
        skip_if: evaluated once the gate passes. If this check is met, the steps in ``skips`` are skipped. The reason
            of its verdict is journaled in both cases.
        skips: the IDs of the later steps that depend on the decision.
    """

    skip_if: Check
    skips: tuple[str, ...]

    def __post_init__(self) -> None:
        if not self.skips:
            raise InvalidStep(f"step {self.id} can skip no step; use a VerificationStep")

    @property
    def questions(self) -> tuple[Question, ...]:
        return (self.skip_if,)

    def is_done(self, cluster: Cluster) -> bool:
        """Return whether the decision would let its lane continue unchanged."""
        return first_unmet(self.gate, cluster).met and not evaluate(self.skip_if, cluster).met


StepWithGoal = ActionStep | VerificationStep
Step = ActionStep | VerificationStep | DecisionStep


class ActionOptions(TypedDict, total=False):
    """Fields of :class:`ActionStep` that a shared builder passes on unchanged, as ``**options``."""

    base: Section
    gate_timeout: float
    allow_cached_facts: bool
    parallel: bool
    watch: tuple[Command, ...]
    transfers: Transfers | None
    stable_for: float
    data_checks: tuple[Check, ...]
    revert: Revert | None
    atomic: bool
    leftovers: Callable[[Cluster], Iterable[NextStep]] | None


def blocked_step(
    id: str, title: str, reason: str, *, targets: tuple[Target, ...] = (), unless: Check | None = None
) -> VerificationStep:
    """Return the step for work that the plan had to leave out. It is refused, so the run does not report success.

    The step passes if the check *unless* shows that the work was done by other means.
    """
    never = partial(is_blocked, reason=reason)
    return VerificationStep(
        id=id,
        title=title,
        gate=(never,),
        targets=targets,
        done=(unless or never,),
        timeout=0.0,
        allow_cached_facts=True,
    )


def actions_in(steps: Iterable[Step]) -> list[ActionStep]:
    """Return those of *steps* that have commands."""
    return [step for step in steps if isinstance(step, ActionStep)]


def commands_of(step: Step) -> tuple[Command, ...]:
    """Return the commands of *step*. Only an action has any."""
    return step.act if isinstance(step, ActionStep) else ()


def is_hidden_if_done(step: Step) -> bool:
    """Return whether *step* is shown and journaled only if it has work."""
    return not isinstance(step, DecisionStep) and step.hidden_if_done
