"""Evaluate the firewall rules of a node for one kind of new connection.

pve-firewall applies, in this order: the blacklist, the rules of host.fw, the rules of cluster.fw, its built-in rules
for management and corosync, and the policy. proxmox-firewall applies its built-in rules first.

A block is reported only if it is certain. Where a rule cannot be evaluated, ACCEPT is assumed to match, and DROP and
REJECT are assumed not to match.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import lru_cache

from parsers.firewall_conf import Alias, Rule
from pvefleet.facts.host.firewall import Firewall, FirewallFile
from pvefleet.model.network.address_ranges import Addresses, all_addresses_like, parse_range

WEB_PORT = 8006
_DENY = ("DROP", "REJECT")
_MACROS = {"ssh": 22, "pmg": WEB_PORT}
"""The macros that cover a TCP port of interest. No macro covers corosync."""
_PROTOCOL_NUMBERS = {"tcp": "6", "udp": "17"}
_KNOWN_OPTIONS = frozenset({"i", "p", "proto", "dport", "source", "dest", "log"})
_MAX_PORTS = 15
_PORTS = re.compile(r"([0-9]{1,5})(?::([0-9]{1,5}))?")
_ALIAS = re.compile(r"(?:dc/)?([A-Za-z][\w-]+)")


@dataclass(frozen=True, slots=True)
class Traffic:
    """New connections between one address of the node and any other host.

    Attributes:
        direction: ``in`` or ``out``.
        port: the destination port.
        interface: all names of the interface that the traffic uses; empty if that is unknown.
        built_in: the remote addresses that the firewall's built-in rules accept.
    """

    direction: str
    protocol: str
    port: int
    address: str
    interface: tuple[str, ...]
    built_in: Addresses


@dataclass(frozen=True, slots=True)
class Block:
    """Remote addresses that are blocked, and where that is configured. *rule* is None for a policy or the blacklist."""

    addresses: Addresses
    reason: str
    rule: Rule | None = None


@dataclass(frozen=True, slots=True)
class Access:
    """The remote addresses that may be allowed, and the reasons why all others are not."""

    allowed: Addresses
    blocks: tuple[Block, ...]

    def blocks_of(self, addresses: Addresses) -> list[Block]:
        """Return the blocks that concern any of *addresses*."""
        return [block for block in self.blocks if block.addresses & addresses]


class RuleSet:
    """The rules of one node's firewall."""

    def __init__(self, firewall: Firewall) -> None:
        self.firewall = firewall
        conf = firewall.cluster.conf
        self._aliases = {alias.name.lower(): alias for alias in conf.aliases}
        self._ipsets = {ipset.name.lower(): ipset for ipset in conf.ipsets}
        self._groups = {group.name.lower(): group for group in conf.groups}
        self._members: dict[str, Addresses] = {}

    def management(self, detected_network: Addresses) -> Addresses:
        """Return the addresses for which the built-in rules open SSH and the web interface."""
        alias = self._aliases.get("local_network")
        return (Addresses.of(alias.network) if alias else detected_network) | self._ipset("management")

    def access(self, traffic: Traffic, among: Addresses | None = None) -> Access:
        """Return who can open a connection of this kind. With *among*, only these remote addresses are evaluated."""
        undecided, allowed, blocks = all_addresses_like(traffic.address), Addresses(), []
        undecided = undecided if among is None else undecided & among
        for decision in self._decisions(traffic):
            matched = decision.addresses if isinstance(decision, Block) else decision
            addresses = undecided & matched
            if isinstance(decision, Addresses):
                allowed |= addresses
            elif addresses:
                blocks.append(Block(addresses, decision.reason, decision.rule))
            undecided -= matched
            if not undecided:
                break
        return Access(allowed, tuple(blocks))

    def _decisions(self, traffic: Traffic) -> Iterator[Addresses | Block]:
        """Yield the addresses that each rule accepts or blocks, in the order of evaluation."""
        firewall, any_host = self.firewall, all_addresses_like(traffic.address)
        path = firewall.cluster.path
        if firewall.nftables:
            yield traffic.built_in
        elif traffic.direction == "in":
            yield Block(self._ipset("blacklist"), f"{path}: IP set blacklist")
        for file, rule, applies in self._rules(traffic):
            remote = self._match(file, rule, traffic)
            if remote is None:
                continue
            addresses, is_certain = remote
            if rule.action == "ACCEPT":
                yield addresses
            elif rule.action in _DENY and is_certain and applies:
                yield Block(addresses, f"{file.path} line {rule.line}: {rule.text}", rule)
        yield traffic.built_in
        key = f"policy_{traffic.direction}"
        written = (firewall.cluster.conf.option(key) or "").upper()
        policy = written if written in ("ACCEPT", *_DENY) else "DROP" if traffic.direction == "in" else "ACCEPT"
        yield any_host if policy == "ACCEPT" else Block(any_host, f"{path}: {key} is {policy}, and no rule accepts")

    def _rules(self, traffic: Traffic) -> Iterator[tuple[FirewallFile, Rule, bool]]:
        """Yield the enabled rules, with security groups expanded, and whether each rule is certainly reached."""
        cluster = self.firewall.cluster
        for file in filter(None, (self.firewall.host, cluster)):
            for rule in (rule for rule in file.conf.rules if rule.enabled):
                if rule.type.lower() != "group":
                    yield file, rule, True
                    continue
                group, reached = self._groups.get(rule.action.lower()), _on_interface(rule, traffic)
                if group and reached is not False:
                    # pve-firewall finds a group only by its name in lower case, and allows no -i inside it.
                    is_certain = bool(reached) and rule.action == rule.action.lower()
                    members = (member for member in group.rules if member.enabled)
                    yield from ((cluster, member, is_certain and "i" not in dict(member.options)) for member in members)

    def _match(self, file: FirewallFile, rule: Rule, traffic: Traffic) -> tuple[Addresses, bool] | None:
        """Return the remote addresses that *rule* may match and whether it certainly does, or None if it cannot."""
        options = dict(rule.options)
        tests = [rule.type.lower() == traffic.direction, _is_for_service(rule, traffic), _on_interface(rule, traffic)]
        if False in tests:
            return None
        local_key, remote_key = ("dest", "source") if traffic.direction == "in" else ("source", "dest")
        any_host = all_addresses_like(traffic.address)
        local, remote = (
            self._resolve(options[key], file, rule) if key in options else any_host for key in (local_key, remote_key)
        )
        if local is not None and not local & Addresses.of(traffic.address):
            return None
        is_certain = None not in (*tests, local, remote) and _KNOWN_OPTIONS.issuperset(options)
        return any_host if remote is None else remote, is_certain

    def _resolve(self, text: str, file: FirewallFile, rule: Rule) -> Addresses | None:
        """Return the addresses of a ``-source`` or ``-dest`` value; None if they are unknown."""

        def is_defined_before(line: int) -> bool:
            return file is not self.firewall.cluster or line < rule.line

        if text.startswith("+"):
            name = text[1:].removeprefix("dc/")
            # The firewall adds the local network to the set "management".
            ipset = self._ipsets.get(name) if name != "management" else None
            return self._ipset(name) if ipset and is_defined_before(ipset.line) else None
        if named := _ALIAS.fullmatch(text):
            alias = self._aliases.get(named[1].lower())
            return Addresses.parse(alias.network) if alias and is_defined_before(alias.line) else None
        parts = [Addresses.parse(part, strict=True) for part in text.split(",")]
        is_invalid = (len(parts) > 1 and "-" in text) or (":" in text and "." in text)
        return None if is_invalid or None in parts else Addresses.union(filter(None, parts))

    def _ipset(self, name: str) -> Addresses:
        if name not in self._members:
            entries = self._ipsets[name].entries if name in self._ipsets else ()
            self._members[name] = _members(entries, self.firewall.cluster.conf.aliases)
        return self._members[name]


@lru_cache(maxsize=16)
def _members(entries: tuple[str, ...], aliases: tuple[Alias, ...]) -> Addresses:
    """Return the members of an IP set. The most specific entry decides whether an address is excluded.

    The result is cached, because all nodes have the same cluster.fw.
    """
    networks = {alias.name.lower(): alias.network for alias in aliases}
    by_rank: dict[tuple[int, bool], list[tuple[int, int]]] = {}
    for entry in entries:
        text = entry.removeprefix("!").strip()
        written = networks.get(text.removeprefix("dc/").lower(), text)
        if not text.endswith("/0") and (network := parse_range(written)):
            by_rank.setdefault((network[0] - network[1], entry.startswith("!")), []).append(network)
    members = Addresses()
    # The largest networks come first.
    for (_, is_excluded), group in sorted(by_rank.items()):
        members = members - Addresses.covering(group) if is_excluded else members | Addresses.covering(group)
    return members


def _on_interface(rule: Rule, traffic: Traffic) -> bool | None:
    name = dict(rule.options).get("i")
    return True if name is None else name in traffic.interface if traffic.interface else None


def _is_for_service(rule: Rule, traffic: Traffic) -> bool | None:
    """Check whether the rule's macro, protocol and destination ports match; None if that is unknown."""
    options = dict(rule.options)
    protocol, ports = options.get("p") or options.get("proto"), options.get("dport")
    if rule.macro:
        if protocol or ports:
            return None
        return traffic.protocol == "tcp" and _MACROS.get(rule.macro.lower()) == traffic.port
    if protocol is None:
        return None if ports else True
    if protocol not in (traffic.protocol, _PROTOCOL_NUMBERS[traffic.protocol]):
        return None if protocol.lower() in (traffic.protocol, "0", "ip") else False
    return True if ports is None else _lists_port(ports, traffic.port)


def _lists_port(text: str, port: int) -> bool | None:
    """Check a list such as ``22,5900:5999``. Of the names in /etc/services, only ``ssh`` is of interest."""
    items = ["22" if item == "ssh" else item for item in text.split(",")]
    ranges = [(int(match[1]), int(match[2] or match[1])) for item in items if (match := _PORTS.fullmatch(item))]
    if not any(first <= port <= last for first, last in ranges):
        return False
    is_valid = len(items) + text.count(":") <= _MAX_PORTS and all(first <= last < 1 << 16 for first, last in ranges)
    return True if is_valid and len(ranges) == len(items) else None
