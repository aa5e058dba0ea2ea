"""Combine the guests of nodes outside the cluster with the cluster's own guests.

Equal VMIDs prove nothing. A guest on such a node is one of the cluster's guests only if it has the same UUID or MAC
addresses. If the guest was left on the node when the node was removed, it may be running twice.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import replace

from parsers.guest_conf import GuestConf
from pvefleet.model.guests.guest import Guest, GuestInventory, OutsideHost
from pvefleet.model.nodes.standing import Standing

_IDENTIFIERS = (re.compile(r"\buuid=([0-9a-fA-F-]{36})"), re.compile(r"((?:[0-9a-fA-F]{2}:){5}[0-9a-fA-F]{2})"))
"""A VM's UUID, and MAC addresses."""
_NIC_KEY = re.compile(r"net[0-9]+")


def same_guest(conf: GuestConf, other: GuestConf) -> bool:
    """Return whether two configurations describe the same guest. Without a UUID or MAC, they must be identical."""
    return conf == other or not guest_identifiers(conf).isdisjoint(guest_identifiers(other))


def guest_identifiers(conf: GuestConf | None) -> frozenset[str]:
    """Return what identifies a guest independently of its VMID: its UUID and MAC addresses."""
    wanted = (value for key, value in (conf.options if conf else ()) if key == "smbios1" or _NIC_KEY.fullmatch(key))
    return frozenset(mark.lower() for value in wanted for kind in _IDENTIFIERS for mark in kind.findall(value))


def merge_standalone_nodes(found: Mapping[str, GuestInventory], strangers: Mapping[str, Standing]) -> GuestInventory:
    """Return the inventory of several standalone nodes. A VMID that exists on several is listed only per node."""
    times = Counter(guest.vmid for own in found.values() for guest in own.guests)
    single = [replace(guest, outside=None) for own in found.values() for guest in own.guests if times[guest.vmid] == 1]
    pools = [own.pools for own in found.values() if own.pools is not None]
    machines = [
        OutsideHost(name, strangers[name], own, tuple(guest for guest in own.guests if times[guest.vmid] > 1))
        for name, own in found.items()
    ]
    return GuestInventory(
        guests=tuple(sorted(single, key=lambda guest: guest.vmid)),
        known=any(own.known for own in found.values()),
        pools=tuple(dict.fromkeys(pool for node_pools in pools for pool in node_pools)) if pools else None,
        owner_disputes=(),
        config_disputes=(),
        running_twice=(),
        running_unowned=tuple(ghost for own in found.values() for ghost in own.running_unowned if not times[ghost[0]]),
        outside_hosts=tuple(machines),
    )


def with_outside_nodes(
    cluster: GuestInventory,
    found: Mapping[str, GuestInventory],
    strangers: Mapping[str, Standing],
    running: Mapping[str, Collection[int]],
) -> GuestInventory:
    """Add the nodes outside the cluster to its inventory, and record which of its guests they are running.

    Args:
        cluster: the inventory according to the cluster members only.
        running: the VMIDs that are running on each responding node.
    """
    guests = {
        guest.vmid: replace(guest, outside=strangers[guest.node]) if guest.node in strangers else guest
        for guest in cluster.guests
    }
    marked = {mark: guest.vmid for guest in cluster.guests for mark in guest_identifiers(guest.conf)}
    machines: list[OutsideHost] = []
    stray: list[tuple[int, str]] = []
    for name, own in found.items():
        unrelated = []
        for outside_guest in own.guests:
            same = guests.get(_cluster_vmid(outside_guest, guests, marked))
            if same is not None and same.node == name:
                # The guest was still assigned to the node when it was removed, so that node reports its state.
                guests[same.vmid] = replace(same, state=outside_guest.state, detail=outside_guest.detail)
                continue
            if same is not None and outside_guest.vmid in running[name]:
                stray.append((same.vmid, name))
            else:
                unrelated.append(outside_guest)
        if strangers[name] is Standing.REMOVED:
            # A process without a configuration: the guest was moved while the node was isolated, and its VMID is the
            # cluster's.
            stray += [(vmid, name) for vmid, _ in own.running_unowned if vmid in guests and guests[vmid].node != name]
        machines.append(OutsideHost(name, strangers[name], own, tuple(unrelated)))
    inside = {
        vmid: tuple(node for node in running if node not in strangers and vmid in running[node]) for vmid, _ in stray
    }
    known = dict(cluster.running_twice)
    for vmid, name in stray:
        if inside[vmid]:
            known[vmid] = (*known.get(vmid, inside[vmid]), name)
    return replace(
        cluster,
        guests=tuple(guests.values()),
        running_twice=tuple(sorted(known.items())),
        running_unowned=(*cluster.running_unowned, *((vmid, name) for vmid, name in stray if not inside[vmid])),
        outside_hosts=tuple(machines),
    )


def _cluster_vmid(guest: Guest, guests: Mapping[int, Guest], marked: Mapping[str, int]) -> int:
    """Return the cluster's VMID for a guest of an outside node, or 0 if the cluster does not know the guest."""
    found = guest_identifiers(guest.conf)
    if found:
        return next((marked[mark] for mark in sorted(found) if mark in marked), 0)
    # Without a UUID or MAC address, the VMID counts only if the cluster itself assigned it.
    cluster_guest = guests.get(guest.vmid)
    given = (
        guest.outside is Standing.REMOVED
        and cluster_guest is not None
        and cluster_guest.type == guest.type
        and not guest_identifiers(cluster_guest.conf)
    )
    return guest.vmid if given else 0
