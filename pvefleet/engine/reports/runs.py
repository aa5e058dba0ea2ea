"""The reports and progress events of plans and runs."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum

from pvefleet.core.advice import Ending, Fix, NextStep, hint_text
from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding
from pvefleet.core.stored_names import NOT_STORED
from pvefleet.engine.reports.packages import NodePackages
from pvefleet.engine.reports.step_failure import StepFailure


@dataclass(frozen=True, slots=True)
class PlannedStep:
    """One step of a plan.

    Attributes:
        id: the step's stable id.
        title: the step's description.
        commands: the commands in order, each as ``NODE: command line``.
        within: the timeout for verifying the step, in seconds.
        lane: the number of the step's lane, starting at 0.
        follows_progress: the timeout restarts whenever a migration, replication or restore makes progress.
    """

    id: str
    title: str
    commands: tuple[str, ...]
    within: float
    lane: int
    follows_progress: bool = False
    actions: tuple[tuple[str, str], ...] = field(default=(), metadata=NOT_STORED)
    """The node and the command line of each of *commands*."""


@dataclass(frozen=True, slots=True)
class TakenRisk:
    """A finding that the operator has accepted with ``--accept``.

    Attributes:
        code: the finding's code.
        subject: the finding's subject.
        reason: the reason that the operator gave.
    """

    code: str
    subject: str
    reason: str


@dataclass(frozen=True, slots=True)
class GuestMove:
    """The planned or actual outcome for one guest.

    Attributes:
        guest: the VMID.
        name: the guest's name; empty if it has none.
        source: the node that the guest is on.
        target: the node that receives the guest; empty if the guest stays.
        copy_age: the age in seconds of the replica that the guest starts from. None for shared disks, for a guest that
            stays, and after the move.
        lost: the data loss in seconds: a lower bound, or an upper bound if the operator has stated when the node went
            down. None if the guest stays or the loss is unknown.
        starts: whether the guest is started on the target.
        why: the reason why the guest stays, or another remark.
        rejected: the nodes that were not chosen, each as ``NODE: reason``.
        lost_at_most: the data loss in seconds if the node was only isolated at first and kept running until the plan
            was made. None if that does not apply, and after the move.
        or_more: whether the loss may exceed ``lost``, because the time of the failure was not stated. Set after the
            move.
        how: how the guest leaves a node that is drained, such as ``live`` or ``short stop``; otherwise empty.
        backup: the volume ID of the backup that the guest is restored from; otherwise empty. ``copy_age`` is then the
            age of that backup, and ``source`` is empty if the guest had no configuration. For a guest of another
            cluster, ``lost`` is an upper bound.
    """

    guest: int
    name: str
    source: str
    target: str
    copy_age: int | None
    lost: int | None
    starts: bool
    why: str
    rejected: tuple[str, ...]
    lost_at_most: int | None = None
    or_more: bool = False
    how: str = ""
    backup: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Details:
    """What a procedure adds to its plan or to the report of its run.

    Attributes:
        guests: the planned or actual outcome for each guest.
        packages: the pending or completed package changes on each node.
        diff: for a plan, the changes to a file as the lines of a unified diff.
        notes: for a run, observations that ask for no action.
        similar_lanes: for a plan, the commands of the first lane are a sufficient example of all lanes.
    """

    guests: tuple[GuestMove, ...] = ()
    packages: tuple[NodePackages, ...] = ()
    diff: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    similar_lanes: bool = False


@dataclass(frozen=True, slots=True)
class PlanReport:
    """What a change would do.

    Attributes:
        cluster: the cluster's name, which is in the first line of every plan.
        procedure: the command's name.
        steps: the steps in order; empty if there is nothing to do or no plan could be made.
        findings: all findings of the pre-checks, including accepted findings.
        accepted: the risks that the operator has accepted.
        refusals: what blocks the change; a finding is given as ``CODE:SUBJECT``.
        confirmation: the text that the operator must type, or empty.
        diff: the changes to a file, as the lines of a unified diff; empty if no file is changed.
        guests: the planned outcome for each guest; empty if the plan does not concern guests.
        summary: the change, as a clause that begins with a verb.
        idle: why there is nothing to do; empty if there are steps or no specific reason is known.
        next_command: the suggested next command; empty if there is none, or if the prompt follows. For a refusal,
            *advice* has its condition and the manual actions that come before it.
        impact: the affected guests and their downtime or worst-case data loss, in a few lines.
        packages: the pending package changes on each node; empty if the plan upgrades no packages.
        advice: what to do first about a refusal; or the command that applies the plan, if it accepts a risk.
    """

    cluster: str
    procedure: str
    steps: tuple[PlannedStep, ...]
    findings: tuple[Finding, ...]
    accepted: tuple[TakenRisk, ...]
    refusals: tuple[str, ...]
    confirmation: str
    diff: tuple[str, ...] = ()
    guests: tuple[GuestMove, ...] = ()
    summary: str = ""
    idle: str = ""
    next_command: str = ""
    impact: tuple[str, ...] = ()
    packages: tuple[NodePackages, ...] = ()
    advice: tuple[NextStep, ...] = ()
    similar_lanes: bool = field(default=False, metadata=NOT_STORED)
    """See :class:`Details`."""
    failed_gates: tuple[str, ...] = field(default=(), metadata=NOT_STORED)
    """If gates refuse the plan, the *refusals* with the title of each step instead of its ID."""

    def ending_with(self, advice: Fix) -> PlanReport:
        """Return the plan with *advice*. If that ends with a command, it becomes the next command."""
        command = advice[-1].located_command if advice else ""
        return replace(self, advice=advice, next_command=command or self.next_command)

    @property
    def blocking_findings(self) -> tuple[Finding, ...]:
        """The findings that block the change."""
        refusals = set(self.refusals)
        return tuple(finding for finding in self.findings if f"{finding.code}:{finding.subject}" in refusals)

    @property
    def reasons(self) -> tuple[str, ...]:
        """The refusals as text: first the blocking findings with their keys, then those without a finding."""
        known = {f"{finding.code}:{finding.subject}" for finding in self.blocking_findings}
        return (
            *(f"{finding.message} ({finding.code}:{finding.subject})" for finding in self.blocking_findings),
            *(self.failed_gates or (refusal for refusal in self.refusals if refusal not in known)),
        )

    @property
    def exit_code(self) -> ExitCode:
        """0 if the plan can run, 3 if it is refused."""
        return ExitCode.REFUSED if self.refusals else ExitCode.OK


class RunState(StrEnum):
    """The state of a run, according to its journal."""

    RUNNING = "running"
    """The run has not ended. The journal cannot show whether its process is still alive."""
    DONE = "done"
    PARTLY = "partly"
    """The run is closed. Some steps failed, but they left nothing that blocks another run."""
    REFUSED = "refused"
    """A gate failed before anything was changed."""
    STOPPED = "stopped"
    """The run stopped midway and can be resumed."""
    STUCK = "stuck"
    """A step acted, but the cluster did not become healthy again. Manual intervention is required."""
    PAUSED = "paused"
    UNDONE = "undone"
    CLEANED = "cleaned"

    @property
    def words(self) -> str:
        """The label that is shown to the operator."""
        return _STATE_LABELS.get(self, self.value)


_STATE_LABELS = {
    RunState.RUNNING: "unfinished",
    RunState.PARTLY: "finished with errors",
    RunState.STOPPED: "stopped midway",
    RunState.STUCK: "failed midway",
    RunState.CLEANED: "aborted",
}
CLOSED = frozenset({RunState.DONE, RunState.PARTLY, RunState.REFUSED, RunState.UNDONE, RunState.CLEANED})
"""The states in which a run is closed."""
_EXITS = {
    RunState.DONE: ExitCode.OK,
    RunState.PARTLY: ExitCode.STOPPED_MIDWAY,
    RunState.UNDONE: ExitCode.OK,
    RunState.CLEANED: ExitCode.OK,
    RunState.REFUSED: ExitCode.REFUSED,
    RunState.STUCK: ExitCode.NEEDS_HANDS,
    RunState.STOPPED: ExitCode.STOPPED_MIDWAY,
    RunState.PAUSED: ExitCode.STOPPED_MIDWAY,
    RunState.RUNNING: ExitCode.STOPPED_MIDWAY,
}


STUCK = "stuck"
"""The phase of a step that has acted without success."""
SKIPPED = "skipped"
"""The phase of a step that was not needed."""
PASSED = frozenset({"done", "already", SKIPPED})
"""The phases of a step that the run has moved past."""


@dataclass(frozen=True, slots=True)
class RunStep:
    """The outcome of one step.

    Attributes:
        id: the step's stable id.
        title: the step's description.
        phase: the step's last phase in the journal, or ``waiting`` if it has no entry.
        why: what was observed.
        at: the time of that entry, in UTC ISO 8601; empty if there is none.
        awaits: the ``--confirm`` text that a paused runbook step waits for.
        check_only: the step has no commands; it verifies or waits.
    """

    id: str
    title: str
    phase: str
    why: str
    at: str
    awaits: str = ""
    check_only: bool = False


@dataclass(frozen=True, slots=True)
class RunReport:
    """A run and its outcome.

    Attributes:
        id: the run's id.
        cluster: the cluster's name.
        procedure: the command's name.
        state: the run's current state.
        owner: who started the run.
        started: the start time, in UTC ISO 8601.
        steps: the steps in order.
        accepted: the risks that the operator has accepted.
        left: the temporary settings that have not been reverted yet, one line each.
        next: each step of *advice* as text: a command line, or a sentence that usually ends with one.
        notes: further remarks, such as nodes without a copy of the journal, or outcomes that could not be observed.
        guests: the new location of each guest after a successful run; empty if the run does not concern guests.
        findings: the findings of the plan. They are not journaled, so they are missing if a run is shown or resumed.
        summary: the change, as a clause that begins with a verb.
        next_command: the suggested next command; empty if there is none.
        seconds: the run's duration, excluding the time between attempts; None if unknown.
        packages: the package changes on each node. They are not journaled, so they are missing if a run is shown.
        not_undone: if the state is ``undone``, the IDs of the steps that have acted and could not be reverted.
        advice: what the operator can or must do next, step by step.
        failures: the native error and the suspects of the first failed steps.
    """

    id: str
    cluster: str
    procedure: str
    state: RunState
    owner: str
    started: str
    steps: tuple[RunStep, ...]
    accepted: tuple[TakenRisk, ...] = ()
    left: tuple[str, ...] = ()
    next: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    guests: tuple[GuestMove, ...] = ()
    findings: tuple[Finding, ...] = ()
    summary: str = ""
    next_command: str = ""
    seconds: int | None = None
    packages: tuple[NodePackages, ...] = ()
    not_undone: tuple[str, ...] = ()
    advice: tuple[NextStep, ...] = ()
    failures: tuple[StepFailure, ...] = ()
    endings: Mapping[Ending, Fix] = field(default_factory=dict, compare=False, repr=False, metadata=NOT_STORED)
    """The candidates for the last line, from which :func:`pvefleet.engine.run_endings.with_ending` has chosen."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "next", tuple(map(hint_text, self.advice)))

    @property
    def exit_code(self) -> ExitCode:
        """0 done, 3 refused with nothing changed, 20 stopped midway or partly done, 21 manual intervention required."""
        stuck = {step.id for step in self.steps if step.phase == STUCK}
        if (self.state is RunState.PARTLY and stuck) or not stuck.isdisjoint(self.not_undone):
            return ExitCode.NEEDS_HANDS
        return _EXITS[self.state]


@dataclass(frozen=True, slots=True)
class ShownRun(RunReport):
    """A run as reported by ``run.show``, which succeeds whatever the run's outcome was."""

    @property
    def exit_code(self) -> ExitCode:
        """Always 0."""
        return ExitCode.OK


@dataclass(frozen=True, slots=True)
class RunNoteReport:
    """The result of a simple request about a run, such as pausing it or releasing its lease.

    Attributes:
        run: the run's id; empty if there is no run.
        what: one clause on what was requested or found.
        reached: the nodes that received the request.
        missed: the nodes that could not be reached.
        advice: what the operator must do next.
    """

    run: str
    what: str
    reached: tuple[str, ...]
    missed: tuple[str, ...]
    advice: tuple[NextStep, ...] = ()

    @property
    def exit_code(self) -> ExitCode:
        """0, or 11 if no node was reached, or 20 if only some were."""
        if not self.missed:
            return ExitCode.OK
        return ExitCode.STOPPED_MIDWAY if self.reached else ExitCode.NO_NODE_READ


@dataclass(frozen=True, slots=True)
class RunEvent:
    """One progress event of a run. ``--json`` prints each as a line, as soon as it occurs.

    Attributes:
        event: ``begun``, ``step``, ``waiting`` or ``ended``.
        at: the time, in UTC ISO 8601.
        step: the step's id.
        phase: the step's phase, as in the journal.
        why: what the step is waiting for, or what was observed.
        left: seconds until the step times out. This is not an estimate of the remaining time.
        number, count: the step's number, starting at 1, and the total number of steps.
        summary: the change that the run makes; set in a ``begun`` event.
        over: the number of steps that earlier attempts completed; set when a run is resumed.
        check_only: the step has no commands; it verifies or waits.
    """

    event: str
    run: str
    at: str
    step: str = ""
    title: str = ""
    phase: str = ""
    why: str = ""
    left: float | None = None
    number: int = 0
    count: int = 0
    summary: str = ""
    over: int = 0
    check_only: bool = False
