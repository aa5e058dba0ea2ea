"""The report of ``cluster.discover``: the nodes that were found, and the changes to hosts.toml."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from pvefleet.core.errors import ExitCode
from pvefleet.features.status.report import StatusReport


class DiscoveryState(StrEnum):
    """The result for hosts.toml."""

    WOULD = "would"
    """The changes are shown but have not been written."""
    WRITTEN = "written"
    SAME = "same"
    """The file is already up to date."""


class Listed(StrEnum):
    """How a node was listed in hosts.toml before the discovery."""

    NEW = "new"
    """The node was not listed."""
    CHANGED = "changed"
    """The node was listed with outdated settings."""
    SAME = "same"
    NO_MEMBER = "no-member"
    """The node is listed but is not a cluster member. It is not removed, because it may be about to join."""


@dataclass(frozen=True, slots=True)
class DiscoveredNode:
    """A node of the cluster or of hosts.toml.

    Attributes:
        name: the node's name in hosts.toml.
        listed: how the node was listed in hosts.toml.
        address: the route of a successful login; empty if no login succeeded.
        fingerprint: of the host key that was or would be pinned; empty if one was already pinned or none is known.
        note: additional information for the operator.
    """

    name: str
    listed: Listed
    address: str
    fingerprint: str
    note: str


@dataclass(frozen=True, slots=True)
class DiscoveryReport:
    """The result of discovering a cluster.

    Attributes:
        cluster: the cluster's name.
        path: the path of hosts.toml.
        state: see :class:`DiscoveryState`.
        nodes: the members in the cluster's order, then the nodes that are only in hosts.toml.
        lines: the new or proposed content of the file; a diff if the file existed before.
        status: the cluster's status after the discovery; None if it was not requested.
    """

    cluster: str
    path: str
    state: DiscoveryState
    nodes: tuple[DiscoveredNode, ...]
    lines: tuple[str, ...]
    status: StatusReport | None = None

    @property
    def exit_code(self) -> ExitCode:
        """The exit code of the status, or 0 if there is none."""
        return self.status.exit_code if self.status else ExitCode.OK
