"""Select the guests that a change applies to."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.formatting import count
from pvefleet.features.guests.listing import match_guests, unread_guest_list
from pvefleet.features.guests.selector import parse
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest, GuestState


@dataclass(frozen=True, slots=True)
class SelectedGuests:
    """The guests that a selector matches, grouped by whether a change applies to them.

    Attributes:
        guests: the guests to change.
        templates: templates, which are skipped.
        state_unknown: guests whose run state is unknown, if only running guests were requested.
        on_outside_nodes: guests of the cluster whose node is outside the cluster. They are skipped.
        outside: guests of nodes outside the cluster that match the selector but are not selected.
    """

    guests: tuple[Guest, ...]
    templates: tuple[Guest, ...]
    state_unknown: tuple[Guest, ...]
    on_outside_nodes: tuple[Guest, ...] = ()
    outside: tuple[Guest, ...] = ()


def select_guests(cluster: Cluster, selector: str, on: Sequence[str], *, only_running: bool = False) -> SelectedGuests:
    """Return the guests that *selector* selects on the nodes *on*, or on all nodes if *on* is empty."""
    chosen = match_guests(cluster, parse(selector), on)
    astray = tuple(guest for guest in chosen.guests if guest.outside and guest.node not in on)
    guests = [guest for guest in chosen.guests if guest not in astray] if astray else chosen.guests
    templates = tuple(guest for guest in guests if guest.is_template)
    rest = [guest for guest in guests if guest not in templates]
    unclear = [guest for guest in rest if only_running and guest.state is GuestState.UNKNOWN]
    wanted = [guest for guest in rest if not only_running or guest.state is GuestState.RUNNING]
    return SelectedGuests(tuple(wanted), templates, tuple(unclear), astray, chosen.outside)


def require_guest_list(cluster: Cluster, error: type[Refused] = Refused) -> None:
    """Raise *error* if no guest is known because the guest list was not read. That is not an empty selection."""
    inventory = cluster.guest_inventory
    if not (inventory.known or inventory.guests):
        raise unread_guest_list(cluster, error)


def select_single_guest(cluster: Cluster, selector: str) -> Guest:
    """Return the guest that *selector* selects. Raise a UsageError unless it selects exactly one."""
    guests = match_guests(cluster, parse(selector)).guests
    require_guest_list(cluster)
    if len(guests) != 1:
        raise UsageError(f"{selector!r} selects {count(len(guests), 'guest')}, but this command needs exactly one")
    return guests[0]
