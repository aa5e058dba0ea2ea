"""What the black box knows about a node, and which of its guests have not come back."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.formatting import listed
from pvefleet.facts.agent.black_box import RunningGuests
from pvefleet.features.diagnosis.reboot_cause.report import Event, MissingGuest, Origin
from pvefleet.features.guest_power.was_running import choose_guests
from pvefleet.features.guests.selector import ALL_GUESTS
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode


def _records(cluster: Cluster, node: ClusterNode) -> Iterator[tuple[str, RunningGuests]]:
    """Yield the records of *node*, each with the node that holds it."""
    for holder, summary in cluster.black_box_summaries(node):
        yield from ((holder, record) for record in (summary.before_boot, summary.running) if record)


def black_box_events(cluster: Cluster, node: ClusterNode) -> list[Event]:
    """Return the records of *node* as events of the timeline, oldest first."""
    events = []
    for holder, record in _records(cluster, node):
        running = listed([vmid for vmid, _ in record.guests]) or "none"
        message = f"last record of {node.name}; running guests: {running}"
        events.append(Event(record.at, Origin.BLACK_BOX, (holder,), "", message))
    return sorted(events, key=lambda event: event.when)


def missing_guests(cluster: Cluster, node: ClusterNode) -> tuple[tuple[MissingGuest, ...] | None, str]:
    """Return the guests that ``guest.start --was-running`` finds for *node*, and a note on how they were determined.

    This includes the guests that HA or a failover has moved to another node, if they are not running there.
    """
    inventory = cluster.guest_inventory
    if not inventory.known:
        return None, "the guest list could not be read"
    if not inventory.guests:
        return (), ""
    choice = choose_guests(cluster, ALL_GUESTS, ())
    recorded = {vmid for _, record in _records(cluster, node) for vmid, _ in record.guests}
    own = [guest for guest in inventory.guests if guest.node == node.name or guest.vmid in recorded]
    if node.name in choice.unknown:
        return None, f"{node.name}: {choice.unknown[node.name]}"
    missing = tuple(
        MissingGuest(guest.vmid, guest.type, guest.known_name, guest.node, guest.ha_managed.value)
        for guest in own
        if guest.vmid in choice.vmids
    )
    if node.name not in choice.by_onboot:
        return missing, ""
    return missing, "there is no black box record from before the outage, so only guests with onboot or HA are listed"
