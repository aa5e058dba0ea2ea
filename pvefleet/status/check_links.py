"""Where corosync's links lie on the nodes: several on one interface are a single link, and guests may use it as well.

Only what a node itself says counts: which interface has the address. What is behind it, a VLAN on the same card or a
common switch, cannot be known, and nothing is said of it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace

from pvefleet.cluster.addresses import own_address, parsed
from pvefleet.cluster.membership import Membership
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import count
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.findings.architecture import COROSYNC_AMONG_GUESTS, SINGLE_LINK
from pvefleet.guests.guest_inventory import guest_inventory
from pvefleet.guests.replication_cover import words_of


def with_places(facts: ClusterFacts, members: Membership, findings: Sequence[Finding]) -> Iterator[Finding]:
    """Yield the *findings*, that of a single link with where it lies, and the same one where several are in truth one.

    Without PREFLIGHT among the *facts* they stay as they are.
    """
    places = {node.name: _places(node, members) for node in facts.responding_nodes}
    alone = {name: links[0] for name, links in places.items() if links and links[0] and len(set(links)) == 1}
    used = _bridges(facts) if alone else Counter()
    lies = [f"{name}: on interface {place}{_beside(used[name, place])}" for name, place in alone.items()]
    told = False
    for one in findings:
        told = told or one.code == SINGLE_LINK
        yield replace(one, evidence=(*one.evidence, *lies)) if one.code == SINGLE_LINK else one
    if not told and any(len(places[name]) > 1 for name in alone):
        message = f"all corosync links use the same network interface on {', '.join(alone)}"
        yield SINGLE_LINK.finding(facts.cluster or facts.here or "cluster", message, lies, link=_free(members))


def among_guests(facts: ClusterFacts, members: Membership) -> Iterator[Finding]:
    """Yield a finding where corosync has several links, and shares each of them with guests."""
    places = {node.name: _places(node, members) for node in facts.responding_nodes}
    used = _bridges(facts)
    crowded = {
        name: on for name, on in places.items() if len(set(on)) > 1 and all(place and used[name, place] for place in on)
    }
    if crowded:
        message = f"all corosync links use bridges that also carry guest traffic on {', '.join(crowded)}"
        lies = [f"{name}: {place}{_beside(used[name, place])}" for name, on in crowded.items() for place in on]
        subject = facts.cluster or facts.here or "cluster"
        yield COROSYNC_AMONG_GUESTS.finding(subject, message, lies, link=_free(members))


def _free(members: Membership) -> int:
    """Return the number of the link that would come next."""
    links = {link for peer in members.peers for link, _ in peer.addresses}
    return next(link for link in range(len(links) + 1) if link not in links)


def _places(node: NodeFacts, members: Membership) -> list[str]:
    """Return the interface of each of the node's links; empty for one that nobody can tell."""
    interfaces = (node.preflight.interfaces.value if node.preflight else None) or ()
    by_address = {parsed(one.address): interface.name for interface in interfaces for one in interface.addresses}
    peer = members.by_name(node.name)
    return [by_address.get(own_address(node, address), "") for _, address in peer.addresses] if peer else []


def _bridges(facts: ClusterFacts) -> Counter[tuple[str, str]]:
    """Return how many guests are plugged into each bridge of each node."""
    found: Counter[tuple[str, str]] = Counter()
    for guest in guest_inventory(facts).guests:
        cards = (value for key, value in guest.conf.options if key.startswith("net")) if guest.conf else ()
        found.update({(guest.node, words_of(f",{value}")[1].get("bridge", "")) for value in cards})
    return found


def _beside(guests: int) -> str:
    return f", shared with {count(guests, 'guest')}" if guests else ""
