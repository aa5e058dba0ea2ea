"""The nodes of one command as each other's jump hosts, for both SSH transports."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Generic, Protocol, TypeVar

from pvefleet.core.errors import NodeError, Unreachable, UnreachableReason
from pvefleet.core.inventory import NodeEntry

MAX_JUMP_NODES = 2
MAX_DETOURS = 4
_MAX_PEERS_TO_CONNECT = 3

Connection = TypeVar("Connection", covariant=True)


class JumpNode(Protocol[Connection]):
    """A node through which the other nodes of its cluster can be reached."""

    name: str
    entry: NodeEntry
    connecting: bool

    @property
    def open_connection(self) -> Connection | None: ...

    @property
    def untried(self) -> bool: ...

    def connect_in_background(self) -> None: ...

    def close(self) -> None: ...


class JumpNodes(Generic[Connection]):
    """The nodes that may serve as jump hosts."""

    def __init__(self) -> None:
        self._peers: Sequence[JumpNode[Connection]] = ()
        self._jump_only: Sequence[JumpNode[Connection]] = ()
        self._in_use: set[str] = set()

    def set_jump_nodes(self, nodes: Sequence[JumpNode[Connection]], jump_only: Sequence[JumpNode[Connection]]) -> None:
        """Allow routes through *nodes* and through *jump_only*, which serve only as jump hosts."""
        self._jump_only = jump_only
        self._peers = (*nodes, *jump_only)
        self._in_use = {node.name for node in nodes}

    def release(self, node: JumpNode[Connection]) -> None:
        """Record that *node* is closed. After the last node, close the jump hosts."""
        self._in_use.discard(node.name)
        if not self._in_use and node not in self._jump_only:
            self._close_jump_hosts()

    def _close_jump_hosts(self) -> None:
        for jump_node in self._jump_only:
            jump_node.close()

    def _peers_of(self, entry: NodeEntry) -> list[JumpNode[Connection]]:
        return [peer for peer in self._peers if peer.entry.cluster == entry.cluster and peer.name != entry.name]


class RejectedKey:
    """Remembers that a node has rejected the key on one of its own addresses, so that no peer repeats that login.

    After some failed logins, sshd closes all connections from their source for a while. Through a peer, the login would
    fail as well, and sshd would then block that peer.
    """

    def __init__(self) -> None:
        self._is_remembered = self._took_detour = False

    def allows_detour(self) -> bool:
        """Return whether the current attempt may use routes through peers. Call it only when they are needed."""
        self._took_detour = not self._is_remembered
        return self._took_detour

    def record(self, error: NodeError | None) -> None:
        """Record how an attempt has ended. Only a closed connection leaves the memory unchanged."""
        reason = error.reason if isinstance(error, Unreachable) else None
        if reason is not UnreachableReason.CLOSED:
            self._is_remembered = reason is UnreachableReason.AUTH_REJECTED and not self._took_detour
        self._took_detour = False


def start_connecting(peers: Sequence[JumpNode[object]]) -> bool:
    """Connect to some untried *peers*, unless a peer is already connecting. Return whether any peer is connecting."""
    if any(peer.connecting for peer in peers):
        return True
    untried = [peer for peer in peers if peer.untried][:_MAX_PEERS_TO_CONNECT]
    for peer in untried:
        peer.connect_in_background()
    return bool(untried)
