"""``cluster.expected``: build the procedure from the command line."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import node_key
from pvefleet.core.node_name import unknown_node_hint
from pvefleet.core.program import PROGRAM
from pvefleet.expected_votes.hold_command import HoldExpectedVotes
from pvefleet.expected_votes.procedure import RestoreExpectedVotes, SetExpectedVotes
from pvefleet.fleet.fleet import Fleet

RESTORE = "restore"
"""An argument that may replace the number of votes. It is equivalent to ``--restore``."""


def build_expected_votes(
    fleet: Fleet, votes: str, *, off: Sequence[str], restore: bool, hold: bool
) -> SetExpectedVotes | RestoreExpectedVotes | HoldExpectedVotes:
    """Return the requested procedure. *off* has a ``NODE=HOW`` entry for each node that is stated to be powered off."""
    if restore or votes == RESTORE:
        if off or hold or votes not in ("", RESTORE):
            raise UsageError("--restore cannot be combined with a number of votes, --off or --hold")
        return RestoreExpectedVotes()
    if not votes.isdecimal() or not 1 <= int(votes) <= 255:
        hint = f"for example: {PROGRAM} cluster.expected 1 --plan"
        raise UsageError("cluster.expected requires a number of votes from 1 to 255, or --restore", hint=hint)
    procedure = SetExpectedVotes(int(votes), parse_off_statements(fleet, off))
    return HoldExpectedVotes(procedure) if hold else procedure


def parse_off_statements(fleet: Fleet, off: Sequence[str]) -> tuple[tuple[str, str], ...]:
    """Parse the values of ``--off NODE=HOW`` into pairs of a node and how the operator knows that it is off."""
    statements, names = [], [entry.name for entry in fleet.entries]
    for value in off:
        name, _, how = value.partition("=")
        node = node_key(name, fleet.entries)
        if node not in names:
            raise UsageError(f"--off {node}: no such node in hosts.toml", hint=unknown_node_hint(node, names))
        if not how.strip():
            hint = f"for example: --off {node}='power cable unplugged'"
            raise UsageError(f"--off {node} must state how you know that the node is powered off", hint=hint)
        statements.append((node, how.strip()))
    return tuple(statements)
