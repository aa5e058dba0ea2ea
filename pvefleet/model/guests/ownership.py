"""Which node owns a guest. Each node has its own guest list, and these lists can differ.

The *reported* owner comes from the most reliable list, and is for reports and forecasts. A change needs the *confirmed*
owner: on a node that has just rejoined, ``/etc/pve`` is writable a few seconds before it has the cluster's content, so
all quorate nodes must agree. Every node is given by its name in hosts.toml.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from typing import NamedTuple

from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.observation import Seen
from pvefleet.model.authority import nodes_by_authority
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.membership import cluster_nodes, lacks_pmxcfs, membership, quorate_nodes
from pvefleet.model.names import node_names


class Place(NamedTuple):
    """The directory of a guest's configuration: its owner, and its type, ``qemu`` or ``lxc``."""

    owner: str
    type: str


GuestList = Mapping[int, Place]
"""The place of each guest, in the order of the VMIDs."""


def guests_on(guests: GuestList, node: str) -> dict[int, str]:
    """Return the type of each guest that *node* owns, by VMID."""
    return {vmid: place.type for vmid, place in guests.items() if place.owner == node}


def owners_in(guests: GuestList) -> dict[int, str]:
    """Return the owner of each guest, by VMID."""
    return {vmid: place.owner for vmid, place in guests.items()}


@cached_per_facts
def guest_list_of(facts: ClusterFacts, node: str) -> Seen[GuestList]:
    """Return the list that *node* itself has, whether or not it is in the cluster."""
    seen, names = facts.node(node).guests_owned, node_names(facts)
    place = cache(lambda pve_name, kind: Place(names.in_inventory(pve_name), kind))
    return seen.map(lambda listed: {guest.vmid: place(guest.node, guest.type) for guest in listed.guests})


@cached_per_facts
def reported_guests(facts: ClusterFacts, *, needs_quorum: bool = False) -> Seen[GuestList]:
    """Return the list of the most reliable member that has one. With *needs_quorum*, only quorate members count."""
    for node in nodes_by_authority(facts):
        if node.guests_owned.is_read and (node.is_known_quorate or not needs_quorum):
            return guest_list_of(facts, node.name)
    return Seen.derived("the guest list", None)


def reported_on(facts: ClusterFacts, node: str) -> dict[int, str]:
    """Return the type of each guest that is reported on *node*, by VMID. This is empty if no list was read."""
    return guests_on(reported_guests(facts).or_else({}), node)


def assigned_by_any(facts: ClusterFacts, readers: Iterable[NodeFacts], node: str) -> set[int]:
    """Return the guests that the list of at least one of the *readers* assigns to *node*."""
    return {vmid for reader in readers for vmid in guests_on(guest_list_of(facts, reader.name).or_else({}), node)}


@cached_per_facts
def confirming_nodes(facts: ClusterFacts) -> tuple[NodeFacts, ...]:
    """Return the nodes that must agree on an owner: the quorate nodes, or the only host if it is standalone.

    A node whose pmxcfs is stopped or hung has no list. It is left out if the others have a majority of the votes.
    """
    nodes = cluster_nodes(facts)
    working = tuple(node for node in nodes if not lacks_pmxcfs(node))
    votes = {peer.name: peer.votes for peer in membership(facts).peers}
    return working if 2 * sum(votes.get(node.name, 0) for node in working) > sum(votes.values()) else nodes


def why_owners_are_unconfirmed(facts: ClusterFacts) -> str:
    """Return why too few nodes have pmxcfs to confirm which node owns a guest, or an empty string."""
    names = ", ".join(node.name for node in confirming_nodes(facts) if lacks_pmxcfs(node))
    if names and quorate_nodes(facts):
        return f"/etc/pve could not be read on {names}, and too few other nodes can confirm which node owns a guest"
    return ""


@cached_per_facts
def confirmed_owners(facts: ClusterFacts) -> Seen[Mapping[int, str]]:
    """Return each guest's owner; unread unless the :func:`confirming_nodes` have the same list."""
    return _agreed_owners(facts, confirming_nodes(facts))


@cached_per_facts
def unanimous_owners(facts: ClusterFacts) -> Seen[Mapping[int, str]]:
    """Return each guest's owner; unread unless every quorate node has a list, and all lists are the same."""
    return _agreed_owners(facts, quorate_nodes(facts))


def owners_for_change_on(facts: ClusterFacts, node: str) -> Seen[Mapping[int, str]]:
    """Return the owners for a change on *node*. Other nodes may lack pmxcfs only if *node* itself confirms them."""
    is_confirming = any(other.name == node for other in confirming_nodes(facts))
    return confirmed_owners(facts) if is_confirming else unanimous_owners(facts)


def owner_in(guests: GuestList, vmid: int) -> str:
    """Return the owner of one guest, or an empty string if the list lacks the guest."""
    return guests[vmid].owner if vmid in guests else ""


def _agreed_owners(facts: ClusterFacts, nodes: Sequence[NodeFacts]) -> Seen[Mapping[int, str]]:
    lists = [guest_list_of(facts, node.name).or_none for node in nodes]
    owners = None
    if lists and lists[0] is not None and all(other == lists[0] for other in lists[1:]):
        owners = owners_in(lists[0])
    return Seen.derived("a guest list on which all quorate nodes agree", owners)
