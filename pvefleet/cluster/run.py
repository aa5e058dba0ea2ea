"""Plans and runs as an operator sees them: what would be done, what is happening, what became of it."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum
from typing import ClassVar

from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding


@dataclass(frozen=True, slots=True)
class PlannedStep:
    """One step of a plan.

    Attributes:
        id: its stable name.
        title: what it does.
        commands: ``NODE: command line``, in order.
        within: seconds it may take to prove itself.
        lane: number of the lane it belongs to, from 0.
    """

    id: str
    title: str
    commands: tuple[str, ...]
    within: float
    lane: int


@dataclass(frozen=True, slots=True)
class TakenRisk:
    """A finding that an operator accepted by name.

    Attributes:
        code: of the finding.
        subject: of the finding.
        reason: the operator's own words.
    """

    code: str
    subject: str
    reason: str


@dataclass(frozen=True, slots=True)
class GuestMove:
    """What becomes of one guest.

    Attributes:
        guest: its number.
        name: its name; empty without one.
        source: the node that it is on.
        target: the node that takes it; empty where it stays.
        copy_age: how many seconds ago the state was that its disks go on from; None where they are shared, where it
            stays, and once it has moved.
        lost: seconds of writes that are lost at least, or at most where an operator says when its node went off; None
            where it stays, and where nobody can say.
        starts: is it started there?
        why: why it stays, or what else is to be known.
        rejected: the other nodes, ``NODE: why not`` each.
        lost_at_most: seconds of writes that are lost where its node was only cut off at first and has run on until the
            plan was made; None where that is no question, and once it has moved.
        or_more: may it have lost more than that, as nobody has said when its node went off? Once it has moved.
        how: how it leaves a node that is emptied, such as ``live`` or ``short stop``; else empty.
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


@dataclass(frozen=True, slots=True)
class PlanReport:
    """What a change would do.

    Attributes:
        cluster: the cluster's name: line 1 of every plan.
        procedure: what an operator types.
        steps: in order; empty where there is nothing to do or the plan could not be made.
        findings: everything that was found before, accepted or not.
        accepted: the risks that were taken.
        refusals: the findings that stand in the way, by ``CODE:SUBJECT``.
        confirmation: text that has to be typed, or empty.
        diff: what would change in a file, line by line as ``diff -u`` has it; empty where no file is changed.
        guests: what would become of each guest; empty where the plan is not about guests.
        summary: what it does, a clause that begins with a verb.
        idle: why nothing has to be done, a clause; empty where there is something, or nobody can say more.
        next_command: what comes next, as it is typed; empty where there is nothing, or the plan is asked about.
        impact: the affected guests and their downtime or worst-case data loss, in a few lines.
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

    @property
    def refusing(self) -> tuple[Finding, ...]:
        """The findings that stand in the way."""
        return tuple(one for one in self.findings if f"{one.code}:{one.subject}" in self.refusals)

    @property
    def reasons(self) -> tuple[str, ...]:
        """What stands in the way, in words: the findings with their keys, and behind them what has no finding."""
        known = {f"{one.code}:{one.subject}" for one in self.refusing}
        titles = {step.id: step.title for step in self.steps}
        parts = [one.partition(": ") for one in self.refusals if one not in known]
        return (
            *(f"{one.message} ({one.code}:{one.subject})" for one in self.refusing),
            *(f"{titles.get(start, start)}{colon}{rest}" for start, colon, rest in parts),
        )

    @property
    def exit_code(self) -> ExitCode:
        """0 it would run, 3 it would be refused."""
        return ExitCode.REFUSED if self.refusals else ExitCode.OK


class RunState(StrEnum):
    """What a run is, by its journal."""

    RUNNING = "running"
    """Not over; whether its process still lives, the journal cannot tell."""
    DONE = "done"
    PARTLY = "partly"
    """Over, and some of it has failed; nothing of that stands in anybody's way."""
    REFUSED = "refused"
    """A gate did not hold before anything was changed."""
    STOPPED = "stopped"
    """Stopped midway; it can be resumed."""
    STUCK = "stuck"
    """A step acted, and the cluster did not come well again: it needs hands."""
    PAUSED = "paused"
    UNDONE = "undone"
    CLEANED = "cleaned"

    @property
    def words(self) -> str:
        """What an operator is told of it."""
        return _WORDS.get(self, self.value)


_WORDS = {
    RunState.RUNNING: "unfinished",
    RunState.PARTLY: "finished with errors",
    RunState.STOPPED: "stopped midway",
    RunState.STUCK: "failed midway",
    RunState.CLEANED: "aborted",
}
CLOSED = frozenset({RunState.DONE, RunState.PARTLY, RunState.REFUSED, RunState.UNDONE, RunState.CLEANED})
"""The states after which a run is over."""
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


SKIPPED = "skipped"
"""The phase of a runbook's step that was not needed."""
PASSED = frozenset({"done", "already", SKIPPED})
"""The phases of a step that the run has left behind."""


@dataclass(frozen=True, slots=True)
class RunStep:
    """What became of one step.

    Attributes:
        id: its stable name.
        title: what it does.
        phase: the journal's last word on it; ``waiting`` where there is none.
        why: what was seen.
        at: when, UTC ISO 8601 text; empty where nothing happened.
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


def says(line: str, command: str) -> bool:
    """Does a line that says what can be done end in this command?"""
    return f": {line}".endswith(f": {command}")


@dataclass(frozen=True, slots=True)
class RunReport:
    """A run and what became of it.

    Attributes:
        id: its name.
        cluster: the cluster's name.
        procedure: what an operator typed.
        state: what it is now.
        owner: who started it.
        started: when, UTC ISO 8601 text.
        steps: in order.
        accepted: the risks that were taken.
        left: what it has set and not put back yet, one line each.
        next: what can or has to be done from now on: command lines, or sentences that mostly end in one.
        notes: what else has to be said: nodes that keep no copy, outcomes nobody could see.
        guests: where it has brought guests, once it is through; empty where it is not about guests.
        findings: what its plan had found before it began; the journal does not keep them, so they are missing where a
            run is only shown or taken up again.
        summary: what it does, a clause that begins with a verb.
        next_command: what comes next, as it is typed; empty where there is nothing.
        seconds: for how long processes have worked on it, without the time between attempts; None if unknown.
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

    @property
    def exit_code(self) -> ExitCode:
        """0 done, 3 refused with nothing changed, 20 stopped midway or done in part, 21 the same and needs hands."""
        if self.state is RunState.PARTLY and any(step.phase == "stuck" for step in self.steps):
            return ExitCode.NEEDS_HANDS
        return _EXITS[self.state]


@dataclass(frozen=True, slots=True)
class ShownRun(RunReport):
    """A run that is only looked at: whatever became of it, showing it has worked."""

    @property
    def exit_code(self) -> ExitCode:
        """0."""
        return ExitCode.OK


@dataclass(frozen=True, slots=True)
class RunRow:
    """One run in a list.

    Attributes:
        id: its name.
        procedure: what an operator typed.
        state: what it is now.
        owner: who started it.
        started: when, UTC ISO 8601 text.
        steps: how many steps have an end, and how many there are; the latter None where this version cannot tell.
        left: how many things it has set and not put back yet.
        summary: what it does, a clause that begins with a verb; its procedure where this version cannot tell.
    """

    id: str
    procedure: str
    state: RunState
    owner: str
    started: str
    steps: tuple[int, int | None]
    left: int
    summary: str = ""


@dataclass(frozen=True, slots=True)
class RunListReport:
    """The runs that nodes and this workstation know, newest first.

    With ``--json`` the runs alone are the document, as a list; the rest is told on standard error.

    Attributes:
        cluster: the cluster's name.
        runs: the runs.
        unread: nodes that were not asked, with the reason.
        notes: what else has to be said: leases without a journal, copies that are damaged.
        all_unread: was no node asked? Then only this machine's copies are shown.
    """

    listed: ClassVar[str] = "runs"

    cluster: str
    runs: tuple[RunRow, ...]
    unread: tuple[str, ...]
    notes: tuple[str, ...]
    all_unread: bool

    @property
    def names(self) -> Iterator[str]:
        """What ``-o name`` prints."""
        return (one.id for one in self.runs)

    @property
    def asides(self) -> tuple[str, ...]:
        """What is to be said beside the list."""
        return (*self.unread, *self.notes)

    @property
    def exit_code(self) -> ExitCode:
        """0; 11 where no node was read."""
        return ExitCode.NO_NODE_READ if self.all_unread else ExitCode.OK


@dataclass(frozen=True, slots=True)
class RunNoteReport:
    """What a small request about a run has reached: a pause, a lease given up.

    Attributes:
        run: the run's name; empty where there is none.
        what: what was asked for, or what was found, one clause.
        reached: the nodes that have it.
        missed: the nodes that could not be told.
    """

    run: str
    what: str
    reached: tuple[str, ...]
    missed: tuple[str, ...]

    @property
    def exit_code(self) -> ExitCode:
        """0; 11 where no node was reached, 20 where some were not."""
        if not self.missed:
            return ExitCode.OK
        return ExitCode.STOPPED_MIDWAY if self.reached else ExitCode.NO_NODE_READ


@dataclass(frozen=True, slots=True)
class RunEvent:
    """One line of a running change. ``--json`` prints it as it comes.

    Attributes:
        event: ``begun``, ``step``, ``waiting``, ``ended``.
        at: UTC ISO 8601 text.
        step: the step's id.
        phase: a phase of the journal.
        why: what is waited for, or what was seen.
        left: seconds until the step gives up: a limit, and no estimate.
        number, count: which step this is, from 1, and how many there are.
        summary: what the run does, where it has begun.
        over: how many of the steps had ended before, where a run has begun again.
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
