"""What a node is to the rest of pvefleet: a name, and a way to run one command there."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Generic, Protocol, TypeVar

from pvefleet.core.errors import NodeError, OutcomeUnknown

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Outcome(Generic[T]):
    """One node's share of a fan-out: a value, or the error in its place. *via* is empty where it was not reached."""

    node: str
    value: T | None
    error: NodeError | None
    seconds: float
    via: str = ""


LOCALLY = "local"
"""How the node is reached that we stand on."""

MOST_PRINTED = 128 << 20
"""Bytes that a command may print. Ten times what any of ours does, and room for a whole cluster's answers here."""


@dataclass(frozen=True, slots=True)
class CommandResult:
    """What a native command left behind; the exit status is 128 + N if signal N ended it."""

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
    """One machine, reached over SSH or the one we stand on."""

    @property
    def name(self) -> str:
        """The node's name in hosts.toml (locally: in the cluster)."""

    @property
    def via(self) -> str:
        """How it is reached: ``local``, ``address:port`` or ``address:port via PEER``; empty before that."""

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Run *argv* there, without a shell of ours in between. A non-zero exit is a result, not an error.

        After *timeout* seconds the command is stopped on the node itself. Secrets travel in *stdin*, never in *argv*.

        Raises:
            Unreachable: nothing was run.
            TimedOut: the command was stopped.
            OutcomeUnknown: the connection was lost while it ran, or it printed more than ``MOST_PRINTED``.
        """

    def close(self) -> None:
        """Give back whatever the node holds open. Never raises; may be called twice."""


def close_all(nodes: Iterable[Node]) -> None:
    """Close nodes: first those that are reached through others, which could not say goodbye any more."""
    for node in sorted(nodes, key=lambda one: " via " not in one.via):
        node.close()


def printed_too_much(node: str, program: str) -> OutcomeUnknown:
    """Return the error of a command that was broken off because it printed without end."""
    text = f"{program} on {node} printed more than {MOST_PRINTED >> 20} MB and was aborted"
    return OutcomeUnknown(
        node, text, hint="limit the command's output on the node, for example with head, tail or grep"
    )
