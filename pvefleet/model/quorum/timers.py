"""Corosync's effective timers, from a running daemon or from a configuration, and the timeouts derived from them.

Corosync computes the values that are not configured (measured on a running corosync 3.1.9 with three nodes)::

    token             token + (counted - 2) * token_coefficient, from three nodes on; the defaults are 3000 and 650
    token_retransmit  token / (token_retransmits_before_loss_const + 0.2)
    hold              token_retransmit * 0.8 - 10
    consensus         1.2 * token
    knet_ping_timeout token / knet_pong_count; knet_ping_interval is half of that

``counted`` is the number of nodes with an address on link 0. Without that link, the token timeout does not grow at
all. All values are derived from the effective token timeout and truncated to whole milliseconds. The knet timers use
the token timeout from before a reload, so unless they are configured explicitly, they change only at the next reload.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import fields
from typing import TypeVar

from parsers.corosync_cmapctl import CmapDump
from parsers.corosync_conf import NAME, CorosyncConf, Section
from parsers.errors import ParseError
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.demand import ask
from pvefleet.facts.quorum.corosync import SETTINGS
from pvefleet.model.membership import newest_corosync_conf
from pvefleet.model.quorum.totem import LinkTimers, Timers, TotemTimers
from pvefleet.model.verdict import MET, Verdict, unmet

TOTEM_DEFAULTS: Mapping[str, int] = {
    "token": 3000,
    "token_coefficient": 650,
    "token_retransmits_before_loss_const": 4,
    "join": 50,
    "knet_pong_count": 2,
}
"""The default values of corosync since 3.1.0."""

LINK_NUMBER_KEYS = frozenset({"linknumber", "ringnumber"})
"""The keys that give the link number of an ``interface`` section. Corosync 3 ignores the older ``ringnumber``."""

_RUNTIME_KEYS = ("token", "consensus", "join", "hold", "token_retransmit", "token_retransmits_before_loss_const")
_HOLD_LESS_MS = 10
_MEMBERSHIP_MARGIN = 0.5
"""Seconds beyond token and consensus for the remaining nodes to form a membership. At most 0.2 s with 32 nodes."""
_LINK_MARGIN = 2.0
"""Seconds for the poll itself and for late pings on a busy node: 1.8 s was measured where 0.75 s was expected."""
_RESTART = 15.0
"""A restart returns within 1.6 s. Allow ten times that for a busy node with a slow disk; the token is added to it."""
_STOP_AND_START = 5.0
_PMXCFS_LAG = 15.0
"""pmxcfs retries corosync every 5 s and then synchronizes: 4 s after a single restart, and 15 s at most."""
_HA_RETURN = 15.0
"""The CRM polls every 10 s. It saw a node's return up to 9 s after /etc/pve had become writable."""
_RELOAD = 5.0
"""pmxcfs waits 1 s before it reloads; all members ran the new version after 1.1 s."""
_SPLIT_MARGIN = 3.0
_ADDRESS = re.compile(r"\.ring([0-7])_addr$")
_INTEGER = re.compile(r"[0-9]{1,10}")
AnyTimers = TypeVar("AnyTimers", Timers, LinkTimers)


def running_timers(cmap: CmapDump) -> TotemTimers | None:
    """Return the timers that a running corosync reports, or None if *cmap* does not contain them all."""
    found = {key: cmap.int(f"runtime.config.totem.{key}") for key in _RUNTIME_KEYS}
    values = {key: value for key, value in found.items() if value is not None}
    if len(values) < len(found):
        return None
    nodelist = [entry.key for entry in cmap.under("nodelist.node.")]
    nodes = sum(key.endswith(".nodeid") for key in nodelist)
    counted = sum(key.endswith(".ring0_addr") for key in nodelist)
    return TotemTimers(nodes=nodes, counted=counted, links=_running_links(cmap), **values)


def _running_links(cmap: CmapDump) -> tuple[LinkTimers, ...]:
    prefix, suffix = "runtime.config.totem.interface.", ".knet_ping_timeout"
    # The timers of a removed link remain in the cmap.
    used = {match[1] for entry in cmap.under("nodelist.node.") if (match := _ADDRESS.search(entry.key))}
    links = []
    for entry in cmap.under(prefix):
        number = entry.key.removeprefix(prefix).removesuffix(suffix)
        if number not in used or not entry.key.endswith(suffix):
            continue
        timeout, interval = cmap.int(entry.key), cmap.int(f"{prefix}{number}.knet_ping_interval")
        pongs = cmap.int(f"totem.interface.{number}.knet_pong_count") or TOTEM_DEFAULTS["knet_pong_count"]
        if timeout is not None and interval is not None:
            links.append(LinkTimers(int(number), interval, timeout, pongs))
    return tuple(sorted(links, key=lambda link: link.link))


def counted_nodes(conf: CorosyncConf, nodes: int | None = None) -> int:
    """Return how many nodes increase the token timeout in a cluster of *nodes*: those with an address on link 0.

    Nodes that are not in the nodelist yet are assumed to have the same links as the others.
    """
    on_link_0 = sum(any(number == 0 for number, _ in node.addresses) for node in conf.nodes)
    return on_link_0 + (nodes - len(conf.nodes) if nodes is not None and on_link_0 else 0)


def token_increase(conf: CorosyncConf, counted: int) -> int:
    """Return the milliseconds that *counted* nodes add to the token timeout."""
    coefficient = integer_setting(conf.section("totem"), "token_coefficient")
    return max(0, counted - 2) * (TOTEM_DEFAULTS["token_coefficient"] if coefficient is None else coefficient)


def configured_timers(conf: CorosyncConf, nodes: int | None = None, *, counted: int | None = None) -> TotemTimers:
    """Return the timers that corosync derives from a configuration.

    Args:
        nodes: the number of nodes; by default, the size of the nodelist.
        counted: how many of them increase the token timeout; by default, those with an address on link 0.
    """
    counted = counted_nodes(conf, nodes) if counted is None else counted
    totem = conf.section("totem")
    token = (integer_setting(totem, "token") or TOTEM_DEFAULTS["token"]) + token_increase(conf, counted)
    retransmits = (
        integer_setting(totem, "token_retransmits_before_loss_const")
        or TOTEM_DEFAULTS["token_retransmits_before_loss_const"]
    )
    retransmit = integer_setting(totem, "token_retransmit") or int(token / (retransmits + 0.2))
    return TotemTimers(
        nodes=len(conf.nodes) if nodes is None else nodes,
        counted=counted,
        token=token,
        consensus=integer_setting(totem, "consensus") or token * 12 // 10,
        join=integer_setting(totem, "join") or TOTEM_DEFAULTS["join"],
        hold=integer_setting(totem, "hold") or max(0, int(retransmit * 0.8 - _HOLD_LESS_MS)),
        token_retransmit=retransmit,
        token_retransmits_before_loss_const=retransmits,
        links=configured_links(conf, token),
    )


def configured_links(conf: CorosyncConf, token: int) -> tuple[LinkTimers, ...]:
    """Return the timers of every configured link, given the effective *token* timeout in milliseconds."""
    sections = {interface_number(section): section for section in conf.section("totem").sections("interface")}
    links = []
    for number in sorted({number for node in conf.nodes for number, _ in node.addresses}):
        interface = sections.get(number, Section("interface", ()))
        pongs = integer_setting(interface, "knet_pong_count") or TOTEM_DEFAULTS["knet_pong_count"]
        timeout = integer_setting(interface, "knet_ping_timeout") or token // pongs
        interval = integer_setting(interface, "knet_ping_interval") or token // (2 * pongs)
        links.append(LinkTimers(number, interval, timeout, pongs))
    return tuple(links)


def interface_number(section: Section) -> int:
    """Return the link number of an ``interface`` section; 0 if it has none."""
    return integer_setting(section, "linknumber") or 0


def integer_setting(section: Section, key: str) -> int | None:
    """Return the integer value of *key*, or None if it is not set. Raise ParseError if it is not an integer."""
    setting = section.setting(key)
    if setting is None:
        return None
    if not _INTEGER.fullmatch(setting.value):
        raise ParseError(NAME, f"{key} is not an integer", setting.raw or setting.value, setting.line)
    return int(setting.value)


def derive_timeouts(totem: TotemTimers) -> Timers:
    """Return the timeouts in seconds that follow from corosync's timers.

    Each value is an upper bound for a healthy network and nodes that are not overloaded. Exceeding it is a reason to
    investigate, but does not prove a failure.
    """
    token, consensus = totem.token / 1000, totem.consensus / 1000
    both = token + consensus
    # Corosync checks the time since the last pong only between two pings.
    down = [link.ping_timeout + link.ping_interval for link in totem.links]
    # One ping may just have been missed; after that, pong_count consecutive pongs are needed.
    up = [link.ping_timeout + (link.pong_count + 1) * link.ping_interval for link in totem.links]
    return Timers(
        token=token,
        consensus=consensus,
        worst_case=both,
        node_loss=both + _MEMBERSHIP_MARGIN,
        link_loss=_LINK_MARGIN + max(down, default=totem.token) / 1000,
        link_return=_LINK_MARGIN + max(up, default=totem.token) / 1000,
        restart=_RESTART + token,
        rejoin=_STOP_AND_START + both + _PMXCFS_LAG,
        ha_return=_HA_RETURN,
        reload=_RELOAD + token,
        cut_shows=both + _SPLIT_MARGIN,
    )


def slowest_timers(totems: Iterable[TotemTimers]) -> TotemTimers | None:
    """Return the maximum of each timer, as a bound for nodes whose timers differ. None if *totems* is empty."""
    all_timers = tuple(totems)
    if not all_timers:
        return None
    links: dict[int, LinkTimers] = {}
    for link in (link for totem in all_timers for link in totem.links):
        links[link.link] = max_timers(links.get(link.link, link), link)
    names = [field.name for field in fields(TotemTimers) if field.name != "links"]
    longest = {name: max(getattr(totem, name) for totem in all_timers) for name in names}
    return TotemTimers(**longest, links=tuple(links[number] for number in sorted(links)))


def cluster_timers(facts: ClusterFacts) -> Timers | None:
    """Return the cluster's timeouts, from the running timers or else from the newest configuration.

    Return None if neither was read. No operation that needs such a timeout may start then.
    """
    longest = slowest_timers(
        found for node in facts.responding_nodes if node.cmap.or_none and (found := running_timers(node.cmap.value))
    )
    if longest is not None:
        return derive_timeouts(longest)
    record = newest_corosync_conf(facts)
    return derive_timeouts(configured_timers(record.conf)) if record else None


def are_link_timers_current(facts: ClusterFacts) -> Verdict:
    """Check that every node runs the knet link timers that follow from its configuration."""
    ask(SETTINGS)
    for node in facts.nodes:
        conf, effective = node.conf_running_file.value, running_timers(node.cmap.value)
        if effective is None:
            return unmet(f"the knet link timers that corosync uses on {node.name} could not be read")
        if effective.links != configured_timers(conf.conf, effective.nodes).links:
            return unmet(f"corosync on {node.name} still uses the knet link timers from before its last reload")
    return MET


def max_timers(before: AnyTimers, after: AnyTimers) -> AnyTimers:
    """Return the maximum of each value, which is the time to wait across a change of the timers themselves."""
    return type(before)(
        **{field.name: max(getattr(before, field.name), getattr(after, field.name)) for field in fields(before)}
    )
