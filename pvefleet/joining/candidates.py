"""Who is to join or to begin a cluster, with which addresses: hosts.toml, and what the command line says otherwise."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from pvefleet.cluster.preflight import Candidate
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import NodeEntry, key_of
from pvefleet.facts.cluster_facts import ClusterFacts

NO_LINK = "none"
"""What stands in the place of an address where a node is not to have the link."""
_FORM = "example: --address pve04:0=10.77.0.4"


def candidates(entries: Sequence[NodeEntry], addresses: Iterable[str] = (), *, votes: int = 1) -> tuple[Candidate, ...]:
    """Return *entries* as candidates, in their order, with the links that hosts.toml gives them.

    *addresses* are the values of ``--address``, ``NODE:LINK=IP`` each: what is meant instead; ``none`` leaves the link
    out.
    """
    links = {entry.name: dict(entry.links) for entry in entries}
    for text in addresses:
        where, equals, address = (part.strip() for part in text.partition("="))
        typed, colon, link = where.rpartition(":")
        name = key_of(typed, entries)
        if not equals or not colon or not address or not link.isdecimal():
            raise UsageError(f"invalid --address {text!r}: expected NODE:LINK=IP", hint=_FORM)
        if name not in links:
            raise UsageError(f"--address: {name} is not one of the selected nodes ({', '.join(links)})", hint=_FORM)
        links[name][int(link)] = address
    return tuple(
        Candidate(name, tuple(one for one in sorted(found.items()) if one[1] != NO_LINK), votes)
        for name, found in links.items()
    )


def with_own_address(facts: ClusterFacts, chosen: Sequence[Candidate]) -> tuple[Candidate, ...]:
    """Return *chosen*; one without any link has what its own name resolves to there, as ``pvecm`` takes it."""
    names = {node.name: node.preflight.names.value for node in facts.responding_nodes if node.preflight}
    own = {name: resolved[0].addresses for name, resolved in names.items() if resolved}
    return tuple(
        replace(one, links=((0, own[one.name][0]),)) if not one.links and own.get(one.name) else one for one in chosen
    )
