"""``cluster.expected``: from a command line to the procedure."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.app.keep_expected_votes import KeptVotes
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import key_of
from pvefleet.core.node_name import hint_at
from pvefleet.evidence.expected_votes import Expected, RestoreExpected
from pvefleet.fleet.fleet import Fleet

RESTORE = "restore"
"""What may stand in the place of the number, as ``--restore`` does."""


def expected(
    fleet: Fleet, votes: str, *, off: Sequence[str], restore: bool, hold: bool
) -> Expected | RestoreExpected | KeptVotes:
    """Return the procedure that is meant; *off* has ``NODE=HOW IT IS KNOWN`` for each node that is stated to be off."""
    if restore or votes == RESTORE:
        if off or hold or votes not in ("", RESTORE):
            raise UsageError("--restore takes neither a number nor --off or --hold")
        return RestoreExpected()
    if not votes.isdecimal() or not 1 <= int(votes) <= 255:
        raise UsageError("cluster.expected takes a number of votes, or --restore", hint="fab cluster.expected 1 --plan")
    wanted = Expected(int(votes), stated_off(fleet, off))
    return KeptVotes(wanted) if hold else wanted


def stated_off(fleet: Fleet, off: Sequence[str]) -> tuple[tuple[str, str], ...]:
    """Return each node that is stated to be off, and how that is known, from ``--off NODE=HOW``."""
    stated, names = [], [entry.name for entry in fleet.entries]
    for one in off:
        typed, _, how = one.partition("=")
        node = key_of(typed, fleet.entries)
        if node not in names:
            raise UsageError(f"--off {node}: hosts.toml lists no such node", hint=hint_at(node, names))
        if not how.strip():
            raise UsageError(f"--off {node} does not say how it is known", hint=f"--off {node}='its console is dark'")
        stated.append((node, how.strip()))
    return tuple(stated)
