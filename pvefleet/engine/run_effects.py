"""What an earlier run means for the nodes that it concerns, according to its journal header.

The procedures belong to higher layers, so their fields are read through excerpts. A test decodes each excerpt from the
current procedure and from the journals of every release.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass

from pvefleet.core.errors import NotUnderstood
from pvefleet.engine.codec import Excerpt
from pvefleet.engine.journal_copies import KnownRun


class OneNode(Excerpt):
    """The options of a procedure that acts on one node."""

    node: str


class SeveralNodes(Excerpt):
    """The options of a procedure that acts on several nodes."""

    nodes: tuple[str, ...]


class _FailoverOptions(Excerpt):
    class Request(Excerpt):
        lost: str

    wish: Request


class _FailoverPremise(Excerpt):
    class Guest(Excerpt):
        vmid: int

    going: tuple[Guest, ...]
    forced: bool


class _RemovalPremise(Excerpt):
    class Node(Excerpt):
        votes: int

    leaving: tuple[Node, ...]


class _JoinOptions(Excerpt):
    class Node(Excerpt):
        name: str

    joiners: tuple[Node, ...]


class _ExpectedVotesPremise(Excerpt):
    absent: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class RunEffect:
    """What a run has planned. Its journal entries say how far the run got."""

    presumed_down: tuple[str, ...] = ()
    forces_quorum: bool = False
    moved_guests: tuple[int, ...] = ()
    joined_or_reset: tuple[str, ...] = ()
    is_unknown: bool = False
    """The header could not be decoded, so the other fields prove nothing."""


def effect_of(run: KnownRun) -> RunEffect:
    """Return the effect of *run*, which is empty for most procedures."""
    with suppress(NotUnderstood):
        match run.header.procedure:
            case "guest.failover":
                lost, premise = run.options_as(_FailoverOptions).wish.lost, run.premise_as(_FailoverPremise)
                return RunEffect((lost,), premise.forced, tuple(guest.vmid for guest in premise.going))
            case "cluster.remove":
                forced = any(node.votes for node in run.premise_as(_RemovalPremise).leaving)
                return RunEffect(run.options_as(SeveralNodes).nodes, forced)
            case "cluster.expected":
                return RunEffect(run.premise_as(_ExpectedVotesPremise).absent, forces_quorum=True)
            case "cluster.join":
                return RunEffect(joined_or_reset=tuple(node.name for node in run.options_as(_JoinOptions).joiners))
            case "cluster.reset":
                return RunEffect(joined_or_reset=(run.options_as(OneNode).node,))
        return RunEffect()
    return RunEffect(is_unknown=True)
