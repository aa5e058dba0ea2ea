"""Findings for adding, removing or changing a link: unusable addresses, and nodes that would be left without a link."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import combinations

from parsers.corosync_conf import CorosyncConf
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.findings.totem import (
    ADDRESS_NO_PING_REPLY,
    ADDRESS_NOT_ON_NODE,
    ADDRESSES_DO_NOT_MATCH_NODES,
    DUPLICATE_LINK_ADDRESS,
    MIXED_ADDRESS_FAMILIES,
    NO_LINK_0,
    NO_SUCH_LINK,
    NODE_WOULD_LOSE_ALL_LINKS,
    NOT_A_LINK_ADDRESS,
    QDEVICE_NEEDS_LINK_0,
)
from pvefleet.core.grouping import grouped
from pvefleet.core.report import LinkRow, LinkState
from pvefleet.core.task_call import TaskCall
from pvefleet.features.corosync.change_checks import version_findings
from pvefleet.features.corosync.conf_edit import syntax_findings
from pvefleet.features.corosync.link_edit import VALID_LINKS, Addresses, link_addresses, link_numbers
from pvefleet.model.cluster import Cluster
from pvefleet.model.network.addresses import Address, parse_address
from pvefleet.model.network.links import link_rows


@dataclass(frozen=True, slots=True)
class AddressProbe:
    """The results of probing the addresses of a link change, by Proxmox VE node name.

    Attributes:
        configured: the addresses on each node's interfaces. A node that could not be read is missing.
        answered: pairs of a node and an address that it could ping. A missing pair was not reached.
        versions: each node's corosync version.
    """

    configured: Mapping[str, tuple[str, ...]]
    answered: tuple[tuple[str, str], ...]
    versions: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class LinkFacts(AddressProbe):
    """The probe results together with the current link states: everything needed to check a link change.

    Attributes:
        links: every link in both directions, as seen by its source node, with node names as in hosts.toml.
        names: the hosts.toml name for each Proxmox VE node name; needed only if the two differ.
    """

    links: Collection[LinkRow]
    names: Mapping[str, str]


def collect_link_facts(cluster: Cluster, probe: AddressProbe) -> LinkFacts:
    """Combine the probe results *probe* with the current link states."""
    names = cluster.names.inventory_names
    rows = link_rows(cluster, cluster.membership)
    return LinkFacts(probe.configured, probe.answered, probe.versions, rows, names)


def add_link_findings(
    conf: CorosyncConf, number: int, addresses: Addresses, link_facts: LinkFacts
) -> Iterator[Finding]:
    """Yield the findings for adding a link through /etc/pve, which needs connected nodes."""
    yield from new_link_findings(conf, number, addresses, link_facts)
    yield from _disconnected_pair_findings(conf, link_facts)


def new_link_findings(
    conf: CorosyncConf, number: int, addresses: Addresses, link_facts: LinkFacts
) -> Iterator[Finding]:
    """Yield the findings about the number and the addresses of a new link."""
    yield from _common_findings(conf, link_facts)
    if number not in VALID_LINKS:
        yield NO_SUCH_LINK.finding(f"link{number}", f"invalid corosync link number {number}: expected 0 to 7")
    elif number in link_numbers(conf):
        yield NO_SUCH_LINK.finding(f"link{number}", f"corosync link {number} already exists")
    yield from _address_findings(conf, number, addresses, link_facts, replaced={})


def remove_link_findings(conf: CorosyncConf, number: int, link_facts: LinkFacts) -> Iterator[Finding]:
    """Yield the findings for removing a link."""
    yield from _common_findings(conf, link_facts)
    if number not in link_numbers(conf):
        yield NO_SUCH_LINK.finding(f"link{number}", f"corosync link {number} does not exist")
        return
    if number == 0 and conf.qdevice is not None:
        yield QDEVICE_NEEDS_LINK_0.finding("link0", "cannot remove link 0: the cluster's QDevice needs ring0_addr")
    elif number == 0:
        yield NO_LINK_0.finding("link0", "after link 0 is removed, no node has a ring0_addr in corosync.conf")
    yield from _disconnected_pair_findings(conf, link_facts, without=number)


def change_link_findings(
    conf: CorosyncConf,
    number: int,
    addresses: Addresses,
    link_facts: LinkFacts,
    *,
    extra_link: tuple[int, Addresses] | None = None,
) -> Iterator[Finding]:
    """Yield the findings for changing a link's addresses. The arguments are as for :func:`link_edit.change_link`."""
    yield from _common_findings(conf, link_facts)
    if number not in link_numbers(conf):
        yield NO_SUCH_LINK.finding(f"link{number}", f"corosync link {number} does not exist")
        return
    if number == 0 and conf.qdevice is not None:
        # Between the two reloads no node has a ring0_addr.
        message = "cannot change link 0: the change temporarily removes ring0_addr, which the QDevice needs"
        yield QDEVICE_NEEDS_LINK_0.finding("link0", message)
    old = link_addresses(conf, number)
    new = {**old, **addresses}
    yield from _address_findings(conf, number, new, link_facts, replaced=old)
    if extra_link is not None:
        yield from add_link_findings(conf, extra_link[0], extra_link[1], link_facts)
        for address in sorted(set(new.values()) & set(extra_link[1].values())):
            yield DUPLICATE_LINK_ADDRESS.finding(
                address, f"{address} would be used on both link {number} and link {extra_link[0]}"
            )
    else:
        yield from _disconnected_pair_findings(conf, link_facts, without=number)


def _disconnected_pair_findings(
    conf: CorosyncConf, link_facts: LinkFacts, *, without: int | None = None
) -> Iterator[Finding]:
    """Yield a finding for each pair of nodes that no remaining link connects, as seen from both ends."""
    staying = [link for link in link_numbers(conf) if link != without]
    names = [link_facts.names.get(name, name) for name in (node.name or str(node.nodeid) for node in conf.nodes)]
    up = {(row.source, row.target, row.link) for row in link_facts.links if row.state is LinkState.CONNECTED}
    remaining = ", ".join(f"link {link}" for link in staying) or "none"
    for first, second in combinations(names, 2):
        if not any((first, second, link) in up and (second, first, link) in up for link in staying):
            message = f"no remaining corosync link is connected between {first} and {second} (remaining: {remaining})"
            yield NODE_WOULD_LOSE_ALL_LINKS.finding(f"{first}-{second}", message)


def _common_findings(conf: CorosyncConf, link_facts: LinkFacts) -> Iterator[Finding]:
    yield from syntax_findings(conf, conf.cluster_name)
    yield from version_findings(conf.cluster_name, link_facts.versions)


def _address_findings(
    conf: CorosyncConf, number: int, addresses: Addresses, link_facts: LinkFacts, *, replaced: Addresses
) -> Iterator[Finding]:
    names = [node.name or str(node.nodeid) for node in conf.nodes]
    missing = [name for name in names if name not in addresses]
    foreign = [name for name in addresses if name not in names]
    if missing:
        yield ADDRESSES_DO_NOT_MATCH_NODES.finding(
            f"link{number}", f"no address on corosync link {number} was given for {', '.join(missing)}"
        )
    if foreign:
        message = f"link addresses were given for nodes that are not in the cluster: {', '.join(foreign)}"
        yield ADDRESSES_DO_NOT_MATCH_NODES.finding(f"link{number}", message)
    parsed: dict[str, Address] = {}
    for name, text in addresses.items():
        address = _parse_usable_address(text)
        if address is None:
            yield NOT_A_LINK_ADDRESS.finding(name, f"{text!r} is not a valid corosync link address for {name}")
        else:
            parsed[name] = address
    if len({address.version for address in parsed.values()}) > 1:
        evidence = [f"{name} {address}" for name, address in parsed.items()]
        yield MIXED_ADDRESS_FAMILIES.finding(
            f"link{number}", f"corosync link {number} would mix IPv4 and IPv6 addresses", evidence
        )
    yield from _duplicate_findings(conf, number, parsed)
    yield from _probe_findings(parsed, link_facts, replaced)


def _parse_usable_address(text: str) -> Address | None:
    if (address := parse_address(text)) is None:
        return None
    bad = address.is_loopback or address.is_multicast or address.is_unspecified or address.is_link_local
    return None if bad else address


def _duplicate_findings(conf: CorosyncConf, number: int, parsed: Mapping[str, Address]) -> Iterator[Finding]:
    owners = grouped((str(address), f"{name}, link {number}") for name, address in parsed.items())
    for node in conf.nodes:
        for link, text in node.addresses:
            known = _parse_usable_address(text)
            if link != number and known is not None:
                owners.setdefault(str(known), []).append(f"{node.name or node.nodeid}, link {link}")
    for address_text, users in owners.items():
        if len(users) > 1:
            message = f"address {address_text} would be used {len(users)} times in corosync.conf"
            yield DUPLICATE_LINK_ADDRESS.finding(address_text, message, users)


def _probe_findings(parsed: Mapping[str, Address], link_facts: LinkFacts, replaced: Addresses) -> Iterator[Finding]:
    """Check the addresses against the probe results. Pairs of unchanged addresses need no reachability check."""
    for name, address in parsed.items():
        if name not in link_facts.configured:
            yield ADDRESS_NOT_ON_NODE.finding(name, f"the IP addresses of {name} could not be read")
        elif address not in {_parse_usable_address(text) for text in link_facts.configured[name]}:
            yield ADDRESS_NOT_ON_NODE.finding(
                name,
                f"address {address} is not configured on any interface of {name}",
                [f"configured addresses: {', '.join(sorted(link_facts.configured[name])) or 'none'}"],
            )
    answered = {(name, _parse_usable_address(text)) for name, text in link_facts.answered}
    unchanged = {
        name for name, text in replaced.items() if name in parsed and _parse_usable_address(text) == parsed[name]
    }
    for source in parsed:
        for target, address in parsed.items():
            if source == target or {source, target} <= unchanged or (source, address) in answered:
                continue
            message = f"{source} cannot ping {target} at {address}"
            yield ADDRESS_NO_PING_REPLY.finding(f"{source}-{target}", message, node=source, address=str(address))


def parse_addresses(texts: Iterable[str]) -> dict[str, str]:
    """Parse ``--address NODE=IP`` values into addresses by node name."""
    addresses: dict[str, str] = {}
    for text in texts:
        name, equals, address = (part.strip() for part in text.partition("="))
        if not equals or not name or not address:
            raise UsageError(f"invalid --address {text!r}: expected NODE=IP", hint="example: --address pve01=10.78.0.1")
        if name in addresses:
            raise UsageError(f"--address is given more than once for {name}")
        addresses[name] = address
    return addresses


def parse_link(text: str) -> int:
    """Parse the link number given with ``--link``."""
    if not text.isdecimal():
        hint = pvefleet_step("list the links", TaskCall("cluster.links"))
        raise UsageError(f"invalid --link {text!r}: expected a number from 0 to 7", hint=hint)
    return int(text)
