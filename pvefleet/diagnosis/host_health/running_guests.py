"""Name the guests of a node in findings about faults that affect the whole node."""

from __future__ import annotations

from pvefleet.diagnosis.host_health.guests_at_risk import AtRisk
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts


def running_guests(node: NodeFacts) -> AtRisk:
    """Return the guests that run on *node*."""
    processes = node.guest_processes.value if node.guest_processes else None
    return AtRisk(vmids=tuple(sorted(processes.vms | processes.containers))) if processes else AtRisk(is_complete=False)


def guest_label(facts: ClusterFacts, vmid: int) -> str:
    """Return ``VM 100 (web)`` or ``CT 101``, wherever the guest is now; ``guest 100`` if no node lists it."""
    for node in facts.responding_nodes:
        here = node.guests_here.value if node.guests_here else None
        for kind, guests in (("VM", here.vms), ("CT", here.containers)) if here else ():
            if guest := next((guest for guest in guests if guest.vmid == vmid), None):
                return f"{kind} {vmid}" + (f" ({guest.name})" if guest.name else "")
    return f"guest {vmid}"
