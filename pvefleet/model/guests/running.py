"""The two questions about a guest on a node: is it running, and does a process use its disks?

The answers differ while vzdump backs up a stopped VM. It starts a paused QEMU process for that, and ends the process
afterwards unless ``qm start`` has resumed it. Both functions need the section GUESTS.
"""

from __future__ import annotations

from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests.listing import GUESTS, GuestProcesses


def guest_processes(facts: ClusterFacts, node: str) -> GuestProcesses | None:
    """Return the guest processes on *node*; None if they were not read."""
    found = facts.responding_node(node)
    return found[GUESTS].processes.or_none if found else None


def is_running(facts: ClusterFacts, node: str, vmid: int) -> bool | None:
    """Return whether the guest has been started on *node*; None if that is unknown."""
    processes = guest_processes(facts, node)
    return None if processes is None or vmid in processes.unconfirmed else vmid in processes.running


def has_process(facts: ClusterFacts, node: str, vmid: int) -> bool | None:
    """Return whether a process on *node* uses the guest's disks; None if that is unknown."""
    processes = guest_processes(facts, node)
    return None if processes is None else vmid in processes.with_process
