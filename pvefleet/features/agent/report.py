"""The reports of ``node.install``, ``node.uninstall``, ``node.record`` and ``node.test-alert``."""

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


class AlertTestState(StrEnum):
    """The result of testing one channel."""

    DELIVERED = "delivered"
    FAILED = "failed"
    OFF = "off"
    """The node has no alert settings."""
    UNKNOWN = "unknown"
    """The node did not respond."""


@dataclass(frozen=True, slots=True)
class AlertTestRow:
    """The result for one channel of one node. *channel* is empty if the result applies to the whole node."""

    node: str
    channel: str
    state: AlertTestState
    note: str


@dataclass(frozen=True, slots=True)
class AlertTestReport:
    """What each node delivered in ``node.test-alert``."""

    cluster: str
    results: tuple[AlertTestRow, ...]

    @property
    def exit_code(self) -> ExitCode:
        """0 if everything was delivered, 5 if nothing was, otherwise 4."""
        states = {row.state for row in self.results}
        if AlertTestState.DELIVERED not in states:
            return ExitCode.CRITICAL
        return ExitCode.OK if len(states) == 1 else ExitCode.WARNING
