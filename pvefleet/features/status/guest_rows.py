"""List each guest once, with the state that its owner reports. Nodes outside the cluster list their own guests."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from pvefleet.facts.guests.listing import LocalGuests
from pvefleet.features.guests.real_state import displayed_state
from pvefleet.features.status.report import GuestRow
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.guests.ownership import reported_guests

_STATES = {"running": GuestState.RUNNING, "stopped": GuestState.STOPPED}


def guest_rows(cluster: Cluster) -> tuple[GuestRow, ...]:
    """Return the guests sorted by VMID, from each node's own list or else from the cluster's guest list."""
    strangers = cluster.outside_hosts
    rows: dict[tuple[int, str], GuestRow] = {}
    answered = set()
    for node in cluster.responding_nodes:
        here = node.local_guests.or_none
        if here is not None:
            # A node outside the cluster does not report the guests that the cluster still assigns to it.
            if node.name not in strangers:
                answered.add(node.name)
            rows.update({(row.vmid, row.node): row for row in _listed(node.name, here)})
    for vmid, (owner, kind) in reported_guests(cluster).or_else({}).items():
        # The owner's own list is newer than a copy of the cluster's list: a guest that it lacks has just left.
        if owner not in answered:
            state, status = GuestState.UNKNOWN, ""
            if owner not in strangers:
                state, status = _state_from_processes(cluster, owner, vmid, kind)
            rows.setdefault((vmid, owner), GuestRow(vmid, kind, "", owner, state, status))
    shown = ((rows[key], *displayed_state(cluster, key[1], key[0], rows[key].state)) for key in sorted(rows))
    return tuple(
        replace(row, state=state, detail=detail, outside=strangers.get(row.node)) for row, state, detail in shown
    )


def _state_from_processes(cluster: Cluster, owner: str, vmid: int, kind: str) -> tuple[GuestState, str]:
    """Return a guest's state from its node's processes, for a node whose /etc/pve does not respond."""
    processes = cluster.node(owner).guest_processes.or_none
    if processes is None:
        return GuestState.UNKNOWN, ""
    status = processes.status(vmid, kind)
    return _STATES[status], status


def _listed(node: str, guests: LocalGuests) -> Iterator[GuestRow]:
    for vm in guests.vms:
        yield GuestRow(vm.vmid, "qemu", vm.name or f"VM {vm.vmid}", node, _STATES[vm.status], vm.status)
    for ct in guests.containers:
        yield GuestRow(ct.vmid, "lxc", ct.name or f"CT{ct.vmid}", node, _STATES[ct.status], ct.status)
