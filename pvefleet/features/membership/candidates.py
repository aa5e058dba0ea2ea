"""Select the nodes that create or join a cluster and their link addresses, from hosts.toml and ``--address``."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import NodeEntry, node_key
from pvefleet.features.membership.preflight_records import Candidate
from pvefleet.model.cluster import Cluster

NO_LINK = "none"
"""The ``--address`` value that removes a link from a node."""
_ADDRESS_HINT = "example: --address pve04:0=10.77.0.4"


def select_candidates(
    entries: Sequence[NodeEntry], addresses: Iterable[str] = (), *, votes: int = 1
) -> tuple[Candidate, ...]:
    """Return *entries* as candidates, in the same order, with their links from hosts.toml.

    *addresses* are the ``--address`` values, each ``NODE:LINK=IP``. They override hosts.toml, and the address ``none``
    omits the link.
    """
    links = {entry.name: dict(entry.links) for entry in entries}
    for text in addresses:
        node_and_link, equals, address = (part.strip() for part in text.partition("="))
        typed_name, colon, link = node_and_link.rpartition(":")
        name = node_key(typed_name, entries)
        if not equals or not colon or not address or not link.isdecimal():
            raise UsageError(f"invalid --address {text!r}: expected NODE:LINK=IP", hint=_ADDRESS_HINT)
        if name not in links:
            raise UsageError(
                f"--address: {name} is not one of the selected nodes ({', '.join(links)})", hint=_ADDRESS_HINT
            )
        links[name][int(link)] = address
    return tuple(
        Candidate(name, tuple(pair for pair in sorted(node_links.items()) if pair[1] != NO_LINK), votes)
        for name, node_links in links.items()
    )


def with_default_link(cluster: Cluster, chosen: Sequence[Candidate]) -> tuple[Candidate, ...]:
    """Return *chosen* with a default link 0 for nodes without links: the node's resolved hostname, as in ``pvecm``."""
    names = cluster.answers(lambda node: node.name_lookups)
    own_addresses = {name: resolved[0].addresses for name, resolved in names.items() if resolved}
    return tuple(
        replace(candidate, links=((0, own_addresses[candidate.name][0]),))
        if not candidate.links and own_addresses.get(candidate.name)
        else candidate
        for candidate in chosen
    )


def founder_first(cluster: Cluster, entries: Sequence[NodeEntry]) -> list[NodeEntry]:
    """Return *entries* with the nodes that have guests first. Only the node that creates a cluster keeps its guests."""
    return sorted(entries, key=lambda entry: not cluster.node(entry.name).known_guests.or_none)
