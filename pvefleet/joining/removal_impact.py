"""The effect of a node's removal on guests, as shown next to the confirmation prompt."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from pvefleet.cluster import removal
from pvefleet.core.words import listed
from pvefleet.drain.guest_verdicts import GuestVerdicts
from pvefleet.facts.cluster_facts import ClusterFacts


def drain_impact(verdicts: GuestVerdicts) -> Iterator[str]:
    """Yield the guests that are migrated before the removal, grouped by their downtime."""
    guests = sorted((*verdicts.migrations, *verdicts.by_ha), key=lambda guest: guest.vmid)
    groups = {
        "Restart migration (short downtime)": [guest.vmid for guest in guests if guest.running and guest.type == "lxc"],
        "Live migration (no downtime)": [guest.vmid for guest in guests if guest.running and guest.type != "lxc"],
        "Offline migration (already stopped)": [guest.vmid for guest in guests if not guest.running],
    }
    yield from (f"{label}: {listed(vmids)}" for label, vmids in groups.items() if vmids)


def stranded_impact(facts: ClusterFacts, names: Sequence[str]) -> Iterator[str]:
    """Yield the guests that are still assigned to the removed nodes afterwards."""
    pve_names = [node.pve_name for node in facts.nodes if node.name in names]
    vmids = sorted(vmid for pve_name in pve_names for vmid, _type in removal.guests_of(facts, pve_name))
    if vmids:
        yield f"Guests that stay down until HA or you recover them: {listed(vmids)}"
