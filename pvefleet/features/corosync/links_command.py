"""Build the procedures that change links, after probing each node's addresses, reachability and corosync version."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import node_key
from pvefleet.core.node import Node
from pvefleet.core.node_name import unknown_node_hint
from pvefleet.core.remote_files import run_script
from pvefleet.features.corosync.change_links import AddLink, ChangeLink, RemoveLink
from pvefleet.features.corosync.link_findings import AddressProbe, parse_addresses, parse_link

_TIMEOUT = 15.0
_PROBE = """\
set -u
export LC_ALL=C.UTF-8
ip -o addr show | sed -n 's/^.* inet6\\{0,1\\} \\([^ /]*\\).*/has \\1/p'
corosync -v | sed -n "s/.*version '\\([^']*\\)'.*/corosync \\1/p"
for address in "$@"; do
  (if ping -c 2 -i 0.3 -W 2 -- "$address" >/dev/null 2>&1; then echo "reaches $address"; fi) &
done
wait
"""


def probe_addresses(fleet: Fleet, addresses: Sequence[str]) -> AddressProbe:
    """Return each node's own addresses and corosync version, and which of *addresses* it can ping."""

    def work(node: Node) -> str:
        return run_script(node, _PROBE, *addresses, timeout=_TIMEOUT).text

    names = {entry.name: entry.pve_name for entry in fleet.entries}
    configured: dict[str, tuple[str, ...]] = {}
    versions: dict[str, str] = {}
    answered: list[tuple[str, str]] = []
    for outcome in fleet.fan_out(work, nodes=fleet.nodes, seconds=_TIMEOUT):
        if outcome.value is None:
            continue
        name = names[outcome.node]
        lines = [line.partition(" ") for line in outcome.value.splitlines()]
        configured[name] = tuple(value for key, _, value in lines if key == "has")
        versions.update((name, value) for key, _, value in lines if key == "corosync")
        answered += [(name, value) for key, _, value in lines if key == "reaches"]
    return AddressProbe(configured, tuple(sorted(answered)), versions)


def key_by_pve_name(fleet: Fleet, addresses: Mapping[str, str]) -> dict[str, str]:
    """Convert the keys of *addresses* from hosts.toml names to Proxmox VE node names."""
    names = {entry.name: entry.pve_name for entry in fleet.entries}
    keys = {name: node_key(name, fleet.entries) for name in addresses}
    unknown = [name for name, key in keys.items() if key not in names]
    if unknown:
        raise UsageError(
            f"{unknown[0]} is not a node of cluster {fleet.cluster}", hint=unknown_node_hint(unknown[0], names)
        )
    if len(set(keys.values())) < len(keys):
        raise UsageError(f"more than one address is given for the same node: {', '.join(keys)}")
    return {names[keys[name]]: address for name, address in addresses.items()}


def inventory_link_addresses(fleet: Fleet, link: int) -> dict[str, str]:
    """Return the addresses of *link* from hosts.toml, by Proxmox VE node name."""
    by_node = {entry.pve_name: dict(entry.links).get(link) for entry in fleet.entries}
    return {name: address for name, address in by_node.items() if address is not None}


def add_link(fleet: Fleet, link: str, addresses: Sequence[str], *, disarm_ha: bool) -> AddLink:
    """Return the procedure that adds a link. A node that is not in *addresses* gets its address from hosts.toml."""
    number = parse_link(link)
    wanted = key_by_pve_name(fleet, parse_addresses(addresses))
    defaults = inventory_link_addresses(fleet, number)
    probe = probe_addresses(fleet, tuple((defaults | wanted).values()))
    return AddLink(link=number, addresses=wanted, usual=defaults, asked=probe, disarm_ha=disarm_ha)


def remove_link(fleet: Fleet, link: str, *, disarm_ha: bool) -> RemoveLink:
    """Return the procedure that removes a link."""
    return RemoveLink(link=parse_link(link), asked=probe_addresses(fleet, ()), disarm_ha=disarm_ha)


def change_link(
    fleet: Fleet, link: str, addresses: Sequence[str], over: str, over_addresses: Sequence[str], *, disarm_ha: bool
) -> ChangeLink:
    """Return the procedure that changes a link's addresses. A node that is not in *addresses* keeps its address.

    *over* is the number of a link to add first, or empty for none. Its addresses are given as for :func:`add_link`.
    """
    number = parse_link(link)
    wanted = key_by_pve_name(fleet, parse_addresses(addresses))
    if not wanted:
        hint = "example: --address pve01=10.78.0.1 --address pve02=10.78.0.2"
        raise UsageError("cluster.change-link needs at least one new address", hint=hint)
    if over_addresses and not over:
        raise UsageError("--over-address requires --over", hint="example: --over 1 --over-address NODE=IP")
    extra_link = parse_link(over) if over else None
    extra_addresses = key_by_pve_name(fleet, parse_addresses(over_addresses))
    defaults = {} if extra_link is None else inventory_link_addresses(fleet, extra_link)
    # Also probe the unchanged addresses that hosts.toml lists, because every pair of nodes must be able to connect.
    current = inventory_link_addresses(fleet, number)
    probe = probe_addresses(
        fleet, tuple(dict.fromkeys((*wanted.values(), *current.values(), *(defaults | extra_addresses).values())))
    )
    return ChangeLink(
        link=number,
        addresses=wanted,
        asked=probe,
        over=extra_link,
        over_addresses=extra_addresses,
        over_usual=defaults,
        disarm_ha=disarm_ha,
    )
