"""Verify the guests that HA moves after a change of its rules or groups."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from pvefleet.cluster.run import GuestMove
from pvefleet.engine.procedure import Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.guests.guest_state import GuestPromise, verification_step
from pvefleet.guests.inventory import guest_inventory

_CRM_REACTION_SECONDS = 15.0
"""Seconds until the CRM has requested the first moves. It reads its configuration once per 10 s cycle."""


def promises_for_moves(facts: ClusterFacts, moves: Sequence[GuestMove]) -> tuple[GuestPromise, ...]:
    """Promise that the guests which the plan moves are running afterwards. HA chooses the node."""
    moving = {move.guest for move in moves if move.target and move.starts}
    guests = guest_inventory(facts).guests
    return tuple(GuestPromise(guest.vmid, guest.type, running=True) for guest in guests if guest.vmid in moving)


def with_move_verification(steps: Sequence[Step], promises: Sequence[GuestPromise]) -> tuple[Step, ...]:
    """Return *steps* and the verification. Without a pause it would pass before HA has touched any guest."""
    if not promises:
        return tuple(steps)
    *before, last = steps
    paused = replace(last, stable_for=_CRM_REACTION_SECONDS, timeout=last.timeout + _CRM_REACTION_SECONDS)
    return (*before, paused, *verification_step(promises))
