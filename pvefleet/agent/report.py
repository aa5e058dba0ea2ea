"""The report of ``node.install``, ``node.uninstall`` and ``node.record``."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from pvefleet.core.errors import ExitCode


class AgentState(StrEnum):
    """What became of one node."""

    DONE = "done"
    ALREADY = "already"
    """It was so before."""
    WOULD = "would"
    """A plan: it would be changed."""
    REFUSED = "refused"
    """It is as it was, for the reason in the note."""
    FAILED = "failed"
    """It is not as it should be; the same command goes on from there."""


@dataclass(frozen=True, slots=True)
class AgentRow:
    """One node."""

    node: str
    state: AgentState
    note: str


@dataclass(frozen=True, slots=True)
class AgentReport:
    """What was done on each node, or would be.

    Attributes:
        cluster: its name.
        summary: what the command does.
        nodes: one row each.
        next_command: what to type next; empty for nothing.
    """

    cluster: str
    summary: str
    nodes: tuple[AgentRow, ...]
    next_command: str = ""

    @property
    def exit_code(self) -> ExitCode:
        """0 where every node is as wanted or would be, 3 where none was changed and some cannot be, else 20."""
        states = {row.state for row in self.nodes}
        if AgentState.FAILED in states or {AgentState.DONE, AgentState.REFUSED} <= states:
            return ExitCode.STOPPED_MIDWAY
        return ExitCode.REFUSED if AgentState.REFUSED in states else ExitCode.OK
