"""The Node protocol: all that the rest of pvefleet knows of a node is its name and how to run a command on it."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Generic, Protocol, TypeVar

from pvefleet.core.errors import NodeError, OutcomeUnknown

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Outcome(Generic[T]):
    """One node's result in a fan-out: either a value or an error. *via* is empty if the node was not reached."""

    node: str
    value: T | None
    error: NodeError | None
    seconds: float
    via: str = ""


VIA_LOCAL = "local"
"""The value of ``via`` for the node on which pvefleet runs."""

MAX_OUTPUT_BYTES = 128 << 20
"""Output limit of a command in bytes: ten times pvefleet's largest, yet small enough to hold for every node at once."""


@dataclass(frozen=True, slots=True)
class CommandResult:
    """The result of a native command. The exit status is 128 + N if signal N ended the command."""

    exit: int
    stdout: bytes
    stderr: bytes

    @property
    def text(self) -> str:
        """Standard output as UTF-8, with undecodable bytes replaced."""
        return self.stdout.decode("utf-8", "replace")

    @property
    def error_text(self) -> str:
        """Standard error as UTF-8, with undecodable bytes replaced."""
        return self.stderr.decode("utf-8", "replace")


class Node(Protocol):
    """A node that is reached over SSH, or the local node."""

    @property
    def name(self) -> str:
        """The node's name in hosts.toml; for the local node, its name in the cluster."""

    @property
    def via(self) -> str:
        """The route to the node: ``local``, ``address:port`` or ``address:port via PEER``; empty until connected."""

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Run *argv* on the node, without shell interpretation. A non-zero exit status is a result, not an error.

        After *timeout* seconds the command is stopped on the node itself. Pass secrets in *stdin*, never in *argv*.

        Raises:
            Unreachable: nothing was run.
            TimedOut: the command was stopped.
            OutcomeUnknown: the connection was lost while the command ran, or its output exceeded
                :data:`MAX_OUTPUT_BYTES`.
        """

    def close(self) -> None:
        """Release the node's connections. This never raises, and may be called twice."""


def close_all(nodes: Iterable[Node]) -> None:
    """Close *nodes*, starting with those that are reached through a peer: they need the peer to disconnect cleanly."""
    for node in sorted(nodes, key=lambda node: " via " not in node.via):
        node.close()


def output_limit_error(node: str, program: str) -> OutcomeUnknown:
    """Return the error for a command that was aborted because it exceeded the output limit."""
    text = f"{program} on {node} printed more than {MAX_OUTPUT_BYTES >> 20} MB and was aborted"
    return OutcomeUnknown(
        node, text, hint="limit the command's output on the node, for example with head, tail or grep"
    )
