"""The rescue of a failed node's guests as runbook templates see it: what remains to be done for each guest.

A failover decides which guests move and start, and :mod:`pvefleet.features.guests.rescue` knows how far the others
have come. This module only groups them by the step that they need. docs/writing-runbooks.md lists the attributes.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from pvefleet.core.errors import UsageError
from pvefleet.features.failover.starts import DEFAULT_START, StartPolicy
from pvefleet.features.runbooks.values import GuestValue, JobValue, NodeValue

_BY_ONBOOT = (StartPolicy.ONBOOT, StartPolicy.WAS_RUNNING)
"""The policies that can leave a guest off although it may have been running."""


class RescueValue:
    """The rescue of *node* with the policy *start*. A page *on_paper* always begins with the failure."""

    def __init__(self, node: NodeValue, start: str = DEFAULT_START, on_paper: bool = False) -> None:
        if start not in list(StartPolicy):
            raise UsageError(f"invalid start policy {start!r}", hint=f"valid values: {', '.join(StartPolicy)}")
        policy, home = StartPolicy(start), node
        self.is_back = node.quorate and bool(node.rescued) and not on_paper
        owned = [] if self.is_back else [replace(guest, _policy=policy) for guest in node.guests]
        node = replace(node, guests=owned, displaced=[] if self.is_back else node.displaced)

        # The guests that are still on the node
        self.moved = [guest for guest in owned if guest.target]
        self.started = [guest for guest in self.moved if guest.failover_starts]
        self.ha_guests = [guest for guest in owned if guest.ha]
        self.stranded = [guest for guest in owned if not (guest.ha or guest.target)]
        not_started = [guest for guest in self.moved if not guest.failover_starts]
        self.undecided = [
            guest for guest in not_started if policy in _BY_ONBOOT and not (guest.stopped or guest.onboot)
        ]

        # The guests that have left it, and are owed a start
        waiting = [guest for guest in node.rescued if guest.rescue_stage == "moved" and not guest.ha]
        self.to_start = [] if policy is StartPolicy.NONE else waiting
        self.needs_decision = policy in _BY_ONBOOT and not all(guest.onboot for guest in self.to_start)
        self.left_off = not_started + (waiting if self.needs_decision or not self.to_start else [])
        self.moved_by_hand = [guest for guest in waiting if not (guest.failed_over or self.is_back)]
        needs_fencing = on_paper or node.answers or self.moved or self.moved_by_hand or self.ha_guests
        self.was_confirmed_off = any(guest.failed_over for guest in node.rescued) and not needs_fencing

        # What would overwrite the unreplicated data. A failover leaves a guest's jobs to other nodes enabled.
        self.moved_jobs = _jobs_of(guest for guest in self.moved if on_paper or len(guest.jobs) == 1)
        self.ha_jobs = _jobs_of(self.ha_guests)
        elsewhere = node.rescued if self.is_back else node.displaced
        self.reversed_jobs = [job for job in node.jobs if job.guest in elsewhere]
        owners = [job.target for job in self.ha_jobs] + [job.guest.node for job in self.reversed_jobs]
        self.new_owners = [] if self.is_back else list(dict.fromkeys(owners))
        receivers = self.new_owners + [job.target for job in _jobs_of(owned + node.displaced)]
        self.receivers = [receiver for receiver in dict.fromkeys(receivers) if receiver is not home]
        self.failing_back = node.failing_back

        # The way back
        with_old_data = [guest for guest in node.rescued if _may_have_old_data(guest, is_back=self.is_back)]
        self.unsaved = list(dict.fromkeys(node.unreplicated + with_old_data))
        self.returning = self.moved + [guest for guest in dict.fromkeys(node.displaced + node.rescued) if not guest.ha]
        replicated = node.rescued if self.is_back else node.unreplicated
        self.returning_ha = [guest for guest in replicated if guest.ha and guest.jobs]
        disabled = [job for job in self.ha_jobs if job.enabled] + self.reversed_jobs
        self.jobs_to_enable = [job for job in disabled if job.guest.ha]


def _jobs_of(guests: Iterable[GuestValue]) -> list[JobValue]:
    return [job for guest in guests for job in guest.jobs]


def _may_have_old_data(guest: GuestValue, *, is_back: bool) -> bool:
    """Check that a rescued guest needs a salvage. Its stage says so only after its start and the node's return."""
    if is_back and guest.rescue_stage != "moved":
        return guest.rescue_stage == "back"
    return bool(guest.left_volumes or (is_back and guest.jobs))
