"""The report of ``cluster.discover``: which nodes were found, and what hosts.toml says of them from now on."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from pvefleet.cluster.status import StatusReport
from pvefleet.core.errors import ExitCode


class DiscoveryState(StrEnum):
    """What became of hosts.toml."""

    WOULD = "would"
    """It is shown, and not written."""
    WRITTEN = "written"
    SAME = "same"
    """It says all of it already."""


class Listed(StrEnum):
    """What hosts.toml had of a node."""

    NEW = "new"
    """Nothing."""
    CHANGED = "changed"
    """Something else than what holds now."""
    SAME = "same"
    NO_MEMBER = "no-member"
    """It lists the node, and the cluster does not. Nothing is taken out: the node may be about to join."""


@dataclass(frozen=True, slots=True)
class DiscoveredNode:
    """One node.

    Attributes:
        name: its name in hosts.toml.
        listed: what hosts.toml had of it.
        address: where a login from here has worked; empty where none has.
        fingerprint: of a host key that is pinned now, or would be; empty where one was pinned before, or none is known.
        note: what an operator should know.
    """

    name: str
    listed: Listed
    address: str
    fingerprint: str
    note: str


@dataclass(frozen=True, slots=True)
class DiscoveryReport:
    """What was found.

    Attributes:
        cluster: its name.
        path: the hosts.toml that is meant.
        state: see :class:`DiscoveryState`.
        nodes: those of the cluster, in its order, then those that only hosts.toml has.
        lines: the file as it is now, or would be; of one that was there before, the difference.
        status: the first status after that; None where none was asked for.
    """

    cluster: str
    path: str
    state: DiscoveryState
    nodes: tuple[DiscoveredNode, ...]
    lines: tuple[str, ...]
    status: StatusReport | None = None

    @property
    def exit_code(self) -> ExitCode:
        """That of the status."""
        return self.status.exit_code if self.status else ExitCode.OK
