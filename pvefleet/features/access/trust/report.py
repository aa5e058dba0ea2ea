"""The report of ``cluster.trust``: the host keys that were fetched, and the result for each."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from pvefleet.core.errors import ExitCode


class TrustState(StrEnum):
    """The result for one host key."""

    KNOWN = "known"
    """The key was already trusted."""
    ADDED = "added"
    """The key has been pinned."""
    DECLINED = "declined"
    """The operator declined, or there was no terminal to ask for confirmation."""
    CHANGED = "changed"
    """A different key is pinned under this name. It was not replaced."""
    MISMATCH = "mismatch"
    """The key does not have the given fingerprint. It was not pinned."""
    UNREACHABLE = "unreachable"
    """No key could be fetched."""


_REFUSED = frozenset({TrustState.DECLINED, TrustState.CHANGED, TrustState.MISMATCH})


@dataclass(frozen=True, slots=True)
class TrustRow:
    """One node's host key.

    Attributes:
        node: the node's name; the key is pinned under it.
        state: see :class:`TrustState`.
        key_type: such as ``ssh-ed25519``.
        fingerprint: ``SHA256:…``.
        note: additional information for the operator.
    """

    node: str
    state: TrustState
    key_type: str
    fingerprint: str
    note: str


@dataclass(frozen=True, slots=True)
class TrustReport:
    """The result for each node, in the order given. *known_hosts* is the file in which the keys are pinned."""

    known_hosts: str
    nodes: tuple[TrustRow, ...]

    @property
    def exit_code(self) -> ExitCode:
        """3 if a key was not accepted, 11 if no key could be fetched, 20 if only some could be fetched, else 0."""
        states = {row.state for row in self.nodes}
        if states & _REFUSED:
            return ExitCode.REFUSED
        if states == {TrustState.UNREACHABLE}:
            return ExitCode.NO_NODE_READ
        return ExitCode.STOPPED_MIDWAY if TrustState.UNREACHABLE in states else ExitCode.OK
