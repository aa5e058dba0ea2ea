"""The report of ``run.list``."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import ClassVar

from pvefleet.core.errors import ExitCode
from pvefleet.engine.reports.runs import RunState


@dataclass(frozen=True, slots=True)
class RunRow:
    """One run in a list.

    Attributes:
        id: the run's id.
        procedure: the command's name.
        state: the run's current state.
        owner: who started the run.
        started: the start time, in UTC ISO 8601.
        steps: the number of finished steps, and the total, which is None if this version cannot rebuild the steps.
        left: the number of temporary settings that have not been reverted yet.
        summary: the change, as a clause that begins with a verb; the command's name if this version cannot rebuild it.
        not_undone: if the state is ``undone``, the number of steps that have acted and could not be reverted.
        is_active: whether the run's process is still at work; None if only another workstation can tell.
    """

    id: str
    procedure: str
    state: RunState
    owner: str
    started: str
    steps: tuple[int, int | None]
    left: int
    summary: str = ""
    not_undone: int = 0
    is_active: bool | None = False


@dataclass(frozen=True, slots=True)
class RunListReport:
    """The runs recorded on the nodes and on this workstation, newest first.

    With ``--json`` the document is only the list of runs; everything else is printed on standard error.

    Attributes:
        cluster: the cluster's name.
        runs: the runs.
        unread: nodes that could not be read, with the reason.
        notes: further remarks, such as leases without a journal, or damaged copies.
        all_unread: whether no node could be read, so that only this workstation's copies are listed.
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
        return (run.id for run in self.runs)

    @property
    def asides(self) -> tuple[str, ...]:
        """The notes to print besides the list."""
        return (*self.unread, *self.notes)

    @property
    def exit_code(self) -> ExitCode:
        """0, or 11 if no node could be read."""
        return ExitCode.NO_NODE_READ if self.all_unread else ExitCode.OK
