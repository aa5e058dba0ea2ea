"""The report of ``node.prepare``: whether logins on each node work with pmxcfs stopped or hung."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from pvefleet.core.errors import ExitCode, worst_exit


class PrepareState(StrEnum):
    """The result for one node."""

    PREPARED = "prepared"
    """The key was installed and verified with a second login."""
    ALREADY = "already"
    """The node was already prepared; nothing was changed."""
    WOULD = "would"
    """Plan only: the node would be changed."""
    REFUSED = "refused"
    """Nothing was changed; the note gives the reason."""
    REVERTED = "reverted"
    """The verification failed, and the change was reverted."""
    NEEDS_HANDS = "needs-hands"
    """The node was changed, and the revert could not be verified. The note describes the current state."""
    NOT_TRIED = "not-tried"
    """An earlier node failed."""


_CODES = {
    PrepareState.REFUSED: ExitCode.REFUSED,
    PrepareState.REVERTED: ExitCode.STOPPED_MIDWAY,
    PrepareState.NEEDS_HANDS: ExitCode.NEEDS_HANDS,
}


@dataclass(frozen=True, slots=True)
class PrepareRow:
    """The planned or actual result for one node."""

    node: str
    state: PrepareState
    note: str


@dataclass(frozen=True, slots=True)
class PrepareReport:
    """The planned or actual result for each node, in order.

    Attributes:
        cluster: the cluster's name.
        key: the fingerprint or comment of the operator's key.
        nodes: one row per node.
        planned: whether this is only a plan.
    """

    cluster: str
    key: str
    nodes: tuple[PrepareRow, ...]
    planned: bool

    @property
    def exit_code(self) -> ExitCode:
        """0 if every node is or would be prepared; otherwise 3, 20 or 21, depending on the worst result."""
        changed = any(row.state in (PrepareState.PREPARED, PrepareState.REVERTED) for row in self.nodes)
        codes = [_CODES[row.state] for row in self.nodes if row.state in _CODES]
        if changed and ExitCode.REFUSED in codes:
            codes.append(ExitCode.STOPPED_MIDWAY)
        return worst_exit(codes)
