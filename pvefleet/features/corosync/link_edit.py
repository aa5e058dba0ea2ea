"""Add, remove and readdress links in corosync.conf, each as a series of complete configurations.

An address never changes in place: corosync rejects the entire reload, which leaves files and daemons on different
versions. Instead, the link is removed and added again while another link carries the traffic. A cluster with a single
link gets a second one first. An impossible change raises ValueError.

The effective token timeout grows with the number of nodes that have link 0. When that link is removed or added,
``token`` is adjusted so that the effective timeout stays the same.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import replace

from parsers.corosync_conf import CorosyncConf, Section, Setting
from pvefleet.core.finding import Finding
from pvefleet.core.findings.totem import TOKEN_ADJUSTED, TOKEN_CHANGES
from pvefleet.features.corosync.conf_edit import (
    build_edits,
    interface_of,
    replace_item,
    with_interface,
    without_setting,
)
from pvefleet.features.corosync.totem_plan import SHORT_TOKEN_MS, timer_findings
from pvefleet.model.quorum.timers import (
    LINK_NUMBER_KEYS,
    TOTEM_DEFAULTS,
    configured_timers,
    counted_nodes,
    integer_setting,
    interface_number,
    token_increase,
)
from pvefleet.model.quorum.totem import ConfEdit

VALID_LINKS = range(8)
"""The valid link numbers."""

Addresses = Mapping[str, str]
"""The addresses of one link, by Proxmox VE node name."""

_FIRST_PORT = 5405
_RING = re.compile(r"ring([0-7])_addr")


def link_numbers(conf: CorosyncConf) -> tuple[int, ...]:
    """Return the sorted numbers of all links that any node has."""
    return tuple(sorted({number for node in conf.nodes for number, _ in node.addresses}))


def link_addresses(conf: CorosyncConf, number: int) -> dict[str, str]:
    """Return the addresses of one link by node name, or by node ID for a node without a name."""
    by_node = {node.name or str(node.nodeid): dict(node.addresses).get(number) for node in conf.nodes}
    return {name: address for name, address in by_node.items() if address is not None}


def link_port(conf: CorosyncConf | None, link: int) -> int:
    """Return the UDP port of *link*: its ``mcastport`` if that is set, otherwise 5405 plus the link number."""
    for interface in conf.section("totem").sections("interface") if conf else ():
        port = interface.get("mcastport")
        if interface_number(interface) == link and port and port.isdecimal():
            return int(port)
    return _FIRST_PORT + link


def add_link(conf: CorosyncConf, number: int, addresses: Addresses) -> tuple[ConfEdit, ...]:
    """Return the single edit that adds a link."""
    new = _with_kept_token(conf, with_link(conf, number, addresses))
    return build_edits(conf, [(f"add link {number}", new)])


def remove_link(conf: CorosyncConf, number: int) -> tuple[ConfEdit, ...]:
    """Return the single edit that removes a link."""
    return build_edits(conf, [(f"remove link {number}", _with_kept_token(conf, without_link(conf, number)))])


def change_link(
    conf: CorosyncConf, number: int, addresses: Addresses, *, extra_link: tuple[int, Addresses] | None = None
) -> tuple[ConfEdit, ...]:
    """Return the edits that change a link's addresses by removing it and adding it again with the same settings.

    A node that is not in *addresses* keeps its address. *extra_link* gives the number and addresses of an additional
    link that carries the traffic during the change. That link is added first and is kept: a cluster with a single link
    needs it for the change, and benefits from the redundancy afterwards.
    """
    if number not in link_numbers(conf):
        raise ValueError(f"link {number} does not exist")
    steps: list[tuple[str, CorosyncConf]] = []
    current = conf
    if extra_link is not None:
        current = with_link(current, *extra_link)
        steps.append((f"add link {extra_link[0]}, to carry the traffic", current))
    old = interface_of(conf.section("totem"), number)
    settings = tuple((key, value) for key, value in old.settings() if key not in LINK_NUMBER_KEYS)
    new = {**link_addresses(conf, number), **addresses}
    without = without_link(current, number)
    steps.append((f"remove link {number} with its old addresses", without))
    steps.append((f"add link {number} with its new addresses", with_link(without, number, new, settings)))
    # Compare each step with the current configuration, so that the token is restored when link 0 returns.
    return build_edits(conf, [(description, _with_kept_token(conf, new)) for description, new in steps])


def with_link(
    conf: CorosyncConf, number: int, addresses: Addresses, settings: tuple[tuple[str, str], ...] = ()
) -> CorosyncConf:
    """Return *conf* with a new link that has *settings* in its ``interface`` section. The version is unchanged."""
    names = {node.name or str(node.nodeid) for node in conf.nodes}
    if number not in VALID_LINKS or number in link_numbers(conf):
        raise ValueError(f"link {number} already exists or is not in the range 0 to 7")
    if names != set(addresses):
        raise ValueError(f"exactly one address is required for each of {', '.join(sorted(names))}")
    nodelist = conf.section("nodelist")
    for node in nodelist.sections("node"):
        address = addresses[node.get("name") or node.get("nodeid") or ""]
        nodelist = replace_item(nodelist, node, _with_address(node, number, address))
    interface = interface_of(conf.section("totem"), number)
    for key, value in settings:
        interface = interface.with_setting(key, value)
    return with_interface(conf.with_section(nodelist), interface)


def _with_address(node: Section, number: int, address: str) -> Section:
    """Insert the address after those of lower-numbered links, which is how Proxmox VE sorts them."""
    links = {
        index: int(match[1])
        for index, item in enumerate(node.items)
        if isinstance(item, Setting) and (match := _RING.fullmatch(item.key))
    }
    lower = [index for index, link in links.items() if link < number]
    position = lower[-1] + 1 if lower else min(links, default=len(node.items))
    return replace(node, items=(*node.items[:position], Setting(f"ring{number}_addr", address), *node.items[position:]))


def without_link(conf: CorosyncConf, number: int) -> CorosyncConf:
    """Return *conf* without a link's addresses and ``interface`` section. The version is unchanged."""
    if number not in link_numbers(conf):
        raise ValueError(f"link {number} does not exist")
    if any(not [link for link, _ in node.addresses if link != number] for node in conf.nodes):
        raise ValueError(f"link {number} is the only link of at least one node")
    nodelist = conf.section("nodelist")
    for node in nodelist.sections("node"):
        nodelist = replace_item(nodelist, node, without_setting(node, f"ring{number}_addr"))
    totem = conf.section("totem")
    for interface in totem.sections("interface"):
        if interface_number(interface) == number:
            totem = totem.without(interface)
    return conf.with_section(nodelist).with_section(totem)


def _with_kept_token(old: CorosyncConf, new: CorosyncConf) -> CorosyncConf:
    """Return *new* with ``token`` adjusted so that the effective token timeout is the same as in *old*.

    The setting is not adjusted if link 0 is added and no token is set explicitly, or if the result would be too short.
    The effective timeout then grows with the number of nodes, as corosync intends.
    """
    adjustment = token_increase(old, counted_nodes(old)) - token_increase(new, counted_nodes(new))
    totem = new.section("totem")
    written = integer_setting(totem, "token")
    token = (written or TOTEM_DEFAULTS["token"]) + adjustment
    if not adjustment or (adjustment < 0 and not written) or token < SHORT_TOKEN_MS:
        return new
    setting = totem.setting("token")
    if token == TOTEM_DEFAULTS["token"] and setting is not None:
        return new.with_section(totem.without(setting))
    return new.with_section(totem.with_setting("token", str(token)))


def token_findings(old: CorosyncConf, new: CorosyncConf, *, ha_managed: bool) -> Iterator[Finding]:
    """Yield how adding or removing link 0 affects the effective token timeout, and any limits that it then exceeds."""
    before, after = configured_timers(old), configured_timers(new)
    if before.counted == after.counted:
        return
    lines = [f"before: {_token_formula(old, before.counted)}", f"after: {_token_formula(new, after.counted)}"]
    if before.token != after.token:
        message = f"the effective corosync token timeout changes from {before.token} ms to {after.token} ms"
        yield TOKEN_CHANGES.finding(new.cluster_name, message, lines)
        yield from timer_findings(new, len(new.nodes), ha_managed)
    elif old.section("totem").get("token") != new.section("totem").get("token"):
        unadjusted = configured_timers(old, counted=after.counted).token
        message = (
            f"the token setting is adjusted to keep the effective token timeout at {after.token} ms "
            f"instead of {unadjusted} ms"
        )
        yield TOKEN_ADJUSTED.finding(new.cluster_name, message, lines)


def _token_formula(conf: CorosyncConf, counted: int) -> str:
    token = integer_setting(conf.section("totem"), "token") or TOTEM_DEFAULTS["token"]
    return f"token {token} ms + {token_increase(conf, counted)} ms for {counted} nodes on link 0"
