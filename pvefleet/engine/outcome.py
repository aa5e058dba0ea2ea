"""What is known about a run when its report is built. A procedure derives its advice from this record."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Generic, TypeVar

from pvefleet.core.task_call import TaskCall
from pvefleet.engine.reports.runs import CLOSED, STUCK, RunState
from pvefleet.facts.section import Reads
from pvefleet.model.cluster import Cluster

P = TypeVar("P")


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome(Generic[P]):
    """The state of a run and of its steps, which are given by their IDs.

    Attributes:
        run: the run's ID.
        acted: the steps that have acted, or may have.
        phases: the last phase of each step that has started.
        output: the journaled output of each step that has started.
        reasons: what each step has observed in its last phase.
        applied: the run is closed and has made the whole change, although a final check may have failed.
        incomplete: the run has acted without succeeding, and no undo has reverted what failed.
        observe: polls the cluster, once for each set of sections. None if the run is only shown from its journal.
    """

    run: str
    state: RunState
    premise: P
    acted: frozenset[str]
    phases: Mapping[str, str]
    output: Mapping[str, Sequence[str]]
    reasons: Mapping[str, str]
    applied: bool
    incomplete: bool
    observe: Callable[[Reads], Cluster] | None

    @property
    def done(self) -> bool:
        """Whether the run has succeeded."""
        return self.state is RunState.DONE

    @property
    def failed(self) -> bool:
        """Whether the run has closed by itself without succeeding, so that a new command can follow."""
        return self.state in (RunState.PARTLY, RunState.REFUSED)

    @property
    def undone(self) -> bool:
        """Whether ``run.undo`` has closed the run."""
        return self.state is RunState.UNDONE

    @property
    def reverted(self) -> bool:
        """Whether ``run.undo`` or ``run.clean`` has closed the run."""
        return self.state in (RunState.UNDONE, RunState.CLEANED)

    @property
    def is_open(self) -> bool:
        """Whether the run must be resumed, undone or aborted before another change."""
        return self.state not in CLOSED

    @property
    def stuck(self) -> tuple[str, ...]:
        """The steps that have acted without success; none once the run has been reverted."""
        return () if self.reverted else tuple(step for step, phase in self.phases.items() if phase == STUCK)

    @property
    def resume_command(self) -> TaskCall:
        """The command that resumes the run."""
        return TaskCall("run.resume", self.run)

    @property
    def abort_command(self) -> TaskCall:
        """The command that aborts the run."""
        return TaskCall("run.clean --run", self.run)
