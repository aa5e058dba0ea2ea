"""Records for corosync's effective timers, the timeouts derived from them, and changes to ``totem`` settings."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


@dataclass(frozen=True, slots=True)
class LinkTimers:
    """The timers of one knet link, in milliseconds.

    Attributes:
        ping_timeout: the time without a pong after which the link is down.
        pong_count: the number of consecutive pongs after which the link is up again.
    """

    link: int
    ping_interval: int
    ping_timeout: int
    pong_count: int


@dataclass(frozen=True, slots=True)
class TotemTimers:
    """The effective timers of corosync, in milliseconds.

    Attributes:
        nodes: the number of nodes in the nodelist.
        counted: the number of nodes with an address on link 0. Only these increase the token timeout.
        token: the effective token timeout: ``token + (counted - 2) * token_coefficient`` from three nodes on.
        consensus: how long the nodes may take to agree on a new membership.
        join: how long a node waits for join messages.
        hold: how long a node may hold the token of an idle ring.
        token_retransmit: the time after which an unacknowledged token is retransmitted.
        token_retransmits_before_loss_const: the number of retransmissions before the token counts as lost.
    """

    nodes: int
    counted: int
    token: int
    consensus: int
    join: int
    hold: int
    token_retransmit: int
    token_retransmits_before_loss_const: int
    links: tuple[LinkTimers, ...]


@dataclass(frozen=True, slots=True)
class Timers:
    """The times in seconds that procedures wait for on this cluster. docs/design.md has the formulas.

    Attributes:
        token, consensus: the effective values.
        worst_case: token plus consensus: the time until the remaining nodes agree to exclude an unresponsive node.
        node_loss: the maximum time until the other nodes' membership and quorum reflect the loss of a node.
        link_loss: the maximum time until a failed link is reported as down.
        link_return: the maximum time until a recovered or new link is reported as connected.
        restart: the maximum time until ``systemctl restart corosync`` returns.
        rejoin: the maximum time from a corosync restart until the node is a member and its /etc/pve is writable.
        ha_return: the additional time that the CRM may need to see the node as online again.
        reload: the maximum time from the rename of corosync.conf until every member runs the new version.
        cut_shows: the time after a reload until a split that the reload caused becomes visible. Until then, all nodes
            appear quorate and writable, whatever has happened.
    """

    token: float
    consensus: float
    worst_case: float
    node_loss: float
    link_loss: float
    link_return: float
    restart: float
    rejoin: float
    ha_return: float
    reload: float
    cut_shows: float


class Applies(StrEnum):
    """When a changed setting takes effect."""

    LIVE = "live"
    """When corosync reloads its configuration."""
    RESTART = "restart"
    """When corosync has been restarted on each node."""


@dataclass(frozen=True, slots=True)
class ConfEdit:
    """A complete new corosync.conf, which one reload applies.

    Attributes:
        what: a short description, such as ``remove link 1``.
        text: the new content.
        revert: the content that undoes exactly this edit: the previous content, with the next higher version. An edit
            without quorum keeps the previous version.
        diff: a unified diff without its two header lines.
    """

    what: str
    version: int
    text: str
    revert: str
    diff: tuple[str, ...]
