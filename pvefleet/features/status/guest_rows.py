"""List each guest once, with the state that its owner reports. Nodes outside the cluster list their own guests."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.facts.guests.listing import LocalGuests
from pvefleet.features.guests.real_state import displayed_state
from pvefleet.features.status.report import GuestRow
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.guests.ownership import reported_guests


def guest_rows(cluster: Cluster) -> tuple[GuestRow, ...]:
    """Return the guests sorted by VMID, from each node's own list or else from the cluster's guest list."""
    listings = cluster.answers(lambda node: node.local_guests)
    rows = {(row.vmid, node): row for node, guests in listings.items() for row in _listed(cluster, node, guests)}
    for vmid, (owner, kind) in reported_guests(cluster).or_else({}).items():
        if owner in cluster.outside_hosts:
            # A node outside the cluster does not report the guests that the cluster still assigns to it.
            rows.setdefault((vmid, owner), _row(cluster, vmid, kind, "", owner, GuestState.UNKNOWN))
        # The owner's own list is newer than a copy of the cluster's list: a guest that it lacks has just left.
        elif owner not in listings:
            processes = cluster.node(owner).guest_processes.or_none
            status = processes.status(vmid, kind) if processes else GuestState.UNKNOWN
            rows[vmid, owner] = _row(cluster, vmid, kind, "", owner, status)
    return tuple(rows[key] for key in sorted(rows))


def _listed(cluster: Cluster, node: str, guests: LocalGuests) -> Iterator[GuestRow]:
    for vm in guests.vms:
        yield _row(cluster, vm.vmid, "qemu", vm.name or f"VM {vm.vmid}", node, vm.status)
    for ct in guests.containers:
        yield _row(cluster, ct.vmid, "lxc", ct.name or f"CT{ct.vmid}", node, ct.status)


def _row(cluster: Cluster, vmid: int, kind: str, name: str, node: str, status: str) -> GuestRow:
    state, detail = displayed_state(cluster, node, vmid, GuestState(status))
    return GuestRow(vmid, kind, name, node, state, detail, cluster.outside_hosts.get(node))
