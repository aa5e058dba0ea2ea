"""Links in corosync.conf: added, removed, and given other addresses, as series of whole configurations.

An address never changes in place: corosync refuses such a reload as a whole, and leaves files and daemons on different
versions. It changes by removing the link and adding it anew, while another link carries the traffic; a cluster with a
single link gets a second one first. What is not possible is a ValueError.

corosync's token grows with the nodes that have link 0. Where that link goes or comes, ``token`` is set along, so that
the effective one stays what it was.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import replace

from parsers.corosync_conf import CorosyncConf, Section, Setting
from pvefleet.cluster.timers import DEFAULTS, LINK_NUMBER, configured, counted_nodes, growth, interface_number, whole
from pvefleet.cluster.totem import ConfEdit
from pvefleet.core.finding import Finding
from pvefleet.corosync.corosync_edit import edits, exchanged, interface_of, with_interface, without_setting
from pvefleet.corosync.totem import SHORT_TOKEN_MS, timer_findings
from pvefleet.findings.totem import TOKEN_CHANGES, TOKEN_SET_ALONG

LINKS = range(8)
"""The numbers a link may have."""

Addresses = Mapping[str, str]
"""The name of a node in the cluster to its address on one link."""

_FIRST_PORT = 5405
_RING = re.compile(r"ring([0-7])_addr")


def link_numbers(conf: CorosyncConf) -> tuple[int, ...]:
    """Return the numbers of the links that any node has, in order."""
    return tuple(sorted({number for node in conf.nodes for number, _ in node.addresses}))


def link_addresses(conf: CorosyncConf, number: int) -> dict[str, str]:
    """Return the addresses of one link, by the name of the node (its id where it has none)."""
    found = {node.name or str(node.nodeid): dict(node.addresses).get(number) for node in conf.nodes}
    return {name: address for name, address in found.items() if address is not None}


def link_port(conf: CorosyncConf | None, link: int) -> int:
    """Return the port of a link: what ``mcastport`` says, if anything; else 5405 for link 0, 5406 for link 1 …"""
    for interface in conf.section("totem").sections("interface") if conf else ():
        port = interface.get("mcastport")
        if interface_number(interface) == link and port and port.isdecimal():
            return int(port)
    return _FIRST_PORT + link


def add_link(
    conf: CorosyncConf, number: int, addresses: Addresses, *, priority: int | None = None
) -> tuple[ConfEdit, ...]:
    """Return the one edit that adds a link; *priority* is its ``knet_link_priority``."""
    settings = () if priority is None else (("knet_link_priority", str(priority)),)
    new = _with_kept_token(conf, with_link(conf, number, addresses, settings))
    return edits(conf, [(f"add link {number}", new)])


def remove_link(conf: CorosyncConf, number: int) -> tuple[ConfEdit, ...]:
    """Return the one edit that removes a link."""
    return edits(conf, [(f"remove link {number}", _with_kept_token(conf, without_link(conf, number)))])


def change_link(
    conf: CorosyncConf, number: int, addresses: Addresses, *, aside: tuple[int, Addresses] | None = None
) -> tuple[ConfEdit, ...]:
    """Return the edits that give a link other addresses: remove it, add it anew, with its settings.

    A node that is not among *addresses* keeps its own. *aside* is a further link, by number and addresses, that carries
    the traffic meanwhile. It is added first, and stays: a cluster of one link needs it, and is better off with it.
    """
    if number not in link_numbers(conf):
        raise ValueError(f"link {number} does not exist")
    steps: list[tuple[str, CorosyncConf]] = []
    now = conf
    if aside is not None:
        now = with_link(now, *aside)
        steps.append((f"add link {aside[0]}, to carry the traffic", now))
    old = interface_of(conf.section("totem"), number)
    settings = tuple((key, value) for key, value in old.settings() if key not in LINK_NUMBER)
    new = {**link_addresses(conf, number), **addresses}
    without = without_link(now, number)
    steps.append((f"remove link {number} with its old addresses", without))
    steps.append((f"add link {number} with its new addresses", with_link(without, number, new, settings)))
    # Each against what the cluster has now: with link 0 back, the token is as it was.
    return edits(conf, [(what, _with_kept_token(conf, new)) for what, new in steps])


def with_link(
    conf: CorosyncConf, number: int, addresses: Addresses, settings: tuple[tuple[str, str], ...] = ()
) -> CorosyncConf:
    """Return *conf* with one more link, and *settings* in its ``interface`` section; the version stays."""
    names = {node.name or str(node.nodeid) for node in conf.nodes}
    if number not in LINKS or number in link_numbers(conf):
        raise ValueError(f"link {number} already exists or is not in the range 0 to 7")
    if names != set(addresses):
        raise ValueError(f"exactly one address is required for each of {', '.join(sorted(names))}")
    nodelist = conf.section("nodelist")
    for node in nodelist.sections("node"):
        address = addresses[node.get("name") or node.get("nodeid") or ""]
        nodelist = exchanged(nodelist, node, _with_address(node, number, address))
    interface = interface_of(conf.section("totem"), number)
    for key, value in settings:
        interface = interface.with_setting(key, value)
    return with_interface(conf.with_section(nodelist), interface)


def _with_address(node: Section, number: int, address: str) -> Section:
    """Put the address behind those of lower links, as Proxmox VE sorts them."""
    links = {
        at: int(match[1])
        for at, item in enumerate(node.items)
        if isinstance(item, Setting) and (match := _RING.fullmatch(item.key))
    }
    lower = [at for at, link in links.items() if link < number]
    at = lower[-1] + 1 if lower else min(links, default=len(node.items))
    return replace(node, items=(*node.items[:at], Setting(f"ring{number}_addr", address), *node.items[at:]))


def without_link(conf: CorosyncConf, number: int) -> CorosyncConf:
    """Return *conf* without a link, its addresses and its ``interface`` section; the version stays."""
    if number not in link_numbers(conf):
        raise ValueError(f"link {number} does not exist")
    if any(not [one for one, _ in node.addresses if one != number] for node in conf.nodes):
        raise ValueError(f"link {number} is the only link of at least one node")
    nodelist = conf.section("nodelist")
    for node in nodelist.sections("node"):
        nodelist = exchanged(nodelist, node, without_setting(node, f"ring{number}_addr"))
    totem = conf.section("totem")
    for interface in totem.sections("interface"):
        if interface_number(interface) == number:
            totem = totem.without(interface)
    return conf.with_section(nodelist).with_section(totem)


def _with_kept_token(old: CorosyncConf, new: CorosyncConf) -> CorosyncConf:
    """Return *new* with the ``token`` that keeps the effective one what it is with *old*.

    It stays as it is where link 0 comes back and nobody has written a token, or where none would be small enough: then
    the effective one grows with the nodes, as corosync means it.
    """
    more = growth(old, counted_nodes(old)) - growth(new, counted_nodes(new))
    totem = new.section("totem")
    written = whole(totem, "token")
    token = (written or DEFAULTS["token"]) + more
    if not more or (more < 0 and not written) or token < SHORT_TOKEN_MS:
        return new
    setting = totem.setting("token")
    if token == DEFAULTS["token"] and setting is not None:
        return new.with_section(totem.without(setting))
    return new.with_section(totem.with_setting("token", str(token)))


def token_findings(old: CorosyncConf, new: CorosyncConf, *, ha_managed: bool) -> Iterator[Finding]:
    """Yield what becomes of the token where link 0 goes or comes: the effective one before and after, its limits."""
    before, after = configured(old), configured(new)
    if before.counted == after.counted:
        return
    lines = [f"before: {_token_sum(old, before.counted)}", f"after: {_token_sum(new, after.counted)}"]
    if before.token != after.token:
        message = f"the effective corosync token timeout changes from {before.token} ms to {after.token} ms"
        yield TOKEN_CHANGES.finding(new.cluster_name, message, lines)
        yield from timer_findings(new, len(new.nodes), ha_managed)
    elif old.section("totem").get("token") != new.section("totem").get("token"):
        alone = configured(old, counted=after.counted).token
        message = (
            f"the token setting is adjusted to keep the effective token timeout at {after.token} ms "
            f"instead of {alone} ms"
        )
        yield TOKEN_SET_ALONG.finding(new.cluster_name, message, lines)


def _token_sum(conf: CorosyncConf, counted: int) -> str:
    token = whole(conf.section("totem"), "token") or DEFAULTS["token"]
    return f"token {token} ms + {growth(conf, counted)} ms for {counted} nodes on link 0"
