"""``cluster.expected``: build the procedure from the command line."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import UsageError
from pvefleet.core.program import PROGRAM
from pvefleet.corosync.expected_votes.hold_command import HoldExpectedVotes
from pvefleet.corosync.expected_votes.procedure import RestoreExpectedVotes, SetExpectedVotes
from pvefleet.evidence.command import parse_off_statements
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
        hint = pvefleet_step("", f"{PROGRAM} cluster.expected 1 --plan", condition="for example").line
        raise UsageError("cluster.expected requires a number of votes from 1 to 255, or --restore", hint=hint)
    procedure = SetExpectedVotes(int(votes), parse_off_statements(fleet, off))
    return HoldExpectedVotes(procedure) if hold else procedure
