"""The report of ``node.install``, ``node.uninstall`` and ``node.record``."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from pvefleet.core.errors import ExitCode


class AgentState(StrEnum):
    """The result for one node."""

    DONE = "done"
    ALREADY = "already"
    """The node was already in the requested state."""
    WOULD = "would"
    """Plan only: the node would be changed."""
    REFUSED = "refused"
    """The node is unchanged; the note gives the reason."""
    FAILED = "failed"
    """The node is not in the requested state. Repeat the command to continue."""


@dataclass(frozen=True, slots=True)
class AgentRow:
    """The planned or actual result for one node."""

    node: str
    state: AgentState
    note: str


@dataclass(frozen=True, slots=True)
class AgentReport:
    """The planned or actual changes to the agent on each node.

    Attributes:
        cluster: the cluster's name.
        summary: what the command does.
        nodes: one row per node.
        next_command: the command to run next, or empty.
    """

    cluster: str
    summary: str
    nodes: tuple[AgentRow, ...]
    next_command: str = ""

    @property
    def exit_code(self) -> ExitCode:
        """0 on success or for a feasible plan, 3 if a node was refused and no node was changed, otherwise 20."""
        states = {row.state for row in self.nodes}
        if AgentState.FAILED in states or {AgentState.DONE, AgentState.REFUSED} <= states:
            return ExitCode.STOPPED_MIDWAY
        return ExitCode.REFUSED if AgentState.REFUSED in states else ExitCode.OK
