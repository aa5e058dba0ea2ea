"""``cluster.expected``: from a command line to the procedure."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import key_of
from pvefleet.core.node_name import hint_at
from pvefleet.core.program import PROGRAM
from pvefleet.expected_votes.hold_command import KeptVotes
from pvefleet.expected_votes.procedure import Expected, RestoreExpected
from pvefleet.fleet.fleet import Fleet

RESTORE = "restore"
"""What may stand in the place of the number, as ``--restore`` does."""


def expected(
    fleet: Fleet, votes: str, *, off: Sequence[str], restore: bool, hold: bool
) -> Expected | RestoreExpected | KeptVotes:
    """Return the procedure that is meant; *off* has ``NODE=HOW IT IS KNOWN`` for each node that is stated to be off."""
    if restore or votes == RESTORE:
        if off or hold or votes not in ("", RESTORE):
            raise UsageError("--restore cannot be combined with a number of votes, --off or --hold")
        return RestoreExpected()
    if not votes.isdecimal() or not 1 <= int(votes) <= 255:
        hint = f"for example: {PROGRAM} cluster.expected 1 --plan"
        raise UsageError("cluster.expected requires a number of votes from 1 to 255, or --restore", hint=hint)
    wanted = Expected(int(votes), stated_off(fleet, off))
    return KeptVotes(wanted) if hold else wanted


def stated_off(fleet: Fleet, off: Sequence[str]) -> tuple[tuple[str, str], ...]:
    """Return each node that is stated to be off, and how that is known, from ``--off NODE=HOW``."""
    stated, names = [], [entry.name for entry in fleet.entries]
    for one in off:
        typed, _, how = one.partition("=")
        node = key_of(typed, fleet.entries)
        if node not in names:
            raise UsageError(f"--off {node}: no such node in hosts.toml", hint=hint_at(node, names))
        if not how.strip():
            hint = f"for example: --off {node}='power cable unplugged'"
            raise UsageError(f"--off {node} must state how you know that the node is powered off", hint=hint)
        stated.append((node, how.strip()))
    return tuple(stated)
