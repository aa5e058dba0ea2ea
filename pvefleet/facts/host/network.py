"""A node's network interfaces as the kernel has them, and as /etc/network/interfaces configures them."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace

from parsers import ip_addr, network_interfaces
from parsers.errors import ParseError
from parsers.ip_addr import Interface
from parsers.network_interfaces import Stanza
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.facts.host import health
from pvefleet.facts.host.health import ResolvedName
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source

CONFIG_FILE = "/etc/network/interfaces"
PENDING_FILE = f"{CONFIG_FILE}.new"
"""Changes that were not applied yet. pvenetcommit moves this file into place at the next boot, unchecked."""

_PORT_KEYS = ("bridge-ports", "bond-slaves", "bond-ports", "slaves", "ovs-ports", "ovs-bonds")
_VIRTUAL_KEYS = (*_PORT_KEYS, "link-type", "vxlan-id", "tunnel-mode", "vrf-table", "vlan-raw-device")
_AT_BOOT = ("allow-hotplug", "allow-ovs")
"""Like ``auto``, these bring an interface up at boot: through udev, or through Open vSwitch."""
_VLAN = re.compile(r"(.+)\.[0-9]+")


@dataclass(frozen=True, slots=True)
class NetworkConfig:
    """A configuration file together with the files that it includes.

    Attributes:
        auto: the interfaces that are brought up at boot. Their ports are brought up with them.
        stanzas: the stanzas of each interface. Only the options that describe addresses and topology are read.
        files: for each interface, the file of its first stanza.
    """

    auto: tuple[str, ...]
    stanzas: Mapping[str, tuple[Stanza, ...]]
    files: Mapping[str, str]
    hotplug: frozenset[str] = frozenset()
    """Those of *auto* that have an ``allow-hotplug`` line, and so may be absent."""
    joining: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """For each bond, those of *auto* that name it as their ``bond-master``."""

    def words(self, name: str, *keys: str) -> tuple[str, ...]:
        """Return the words of the options *keys* of interface *name*."""
        values = (value for stanza in self.stanzas.get(name, ()) for key in keys for value in stanza.values(key))
        return tuple(word for value in values for word in value.partition("#")[0].split())

    def addresses(self, name: str) -> tuple[str, ...]:
        """Return the static addresses of interface *name*, without their prefixes."""
        static = (stanza for stanza in self.stanzas.get(name, ()) if stanza.method in (None, "static"))
        return tuple(re.split(r"[/\s]", value)[0] for stanza in static for value in stanza.values("address"))

    def ports(self, name: str) -> tuple[str, ...]:
        """Return the ports of a Linux or OVS bridge or bond; none if they are given as a pattern."""
        ports = self.words(name, *_PORT_KEYS)
        if ports in ((), ("none",)):
            return self.joining.get(name, ())
        if any(port in ("regex", "glob", "all") or "[" in port for port in ports):
            return ()
        return tuple(port for port in dict.fromkeys(ports) if port != "none")

    def lower(self, name: str) -> tuple[str, ...]:
        """Return the interfaces directly below *name*: its ports, a VLAN's device, or an OVS port's bridge."""
        if self.words(name, "ovs-type") == ("OVSIntPort",):
            return self.words(name, "ovs-bridge")[:1]
        if self.words(name, *_PORT_KEYS) or name in self.joining:
            return tuple(port for port in self.ports(name) if self.words(port, "ovs-type") != ("OVSIntPort",))
        vlan = _VLAN.fullmatch(name)
        return self.words(name, "vlan-raw-device")[:1] or ((vlan[1],) if vlan else ())

    def stack(self, *names: str) -> tuple[str, ...]:
        """Return *names* and every interface below them, top down."""
        found = list(dict.fromkeys(names))
        seen = set(found)
        for name in found:
            below = [lower for lower in self.lower(name) if lower not in seen]
            found += below
            seen.update(below)
        return tuple(found)

    def is_virtual(self, name: str) -> bool:
        """Check whether ifupdown2 creates the interface itself, as it does a bridge, bond, VLAN or tunnel."""
        # An OVSPort is a NIC in an Open vSwitch bridge.
        if name == "lo" or name in self.joining or set(self.words(name, "ovs-type")) - {"OVSPort"}:
            return True
        return bool(self.words(name, *_VIRTUAL_KEYS) or _VLAN.fullmatch(name))

    def nics(self, *names: str) -> tuple[str, ...]:
        """Return the interfaces at or below *names* that must exist before the configuration is applied."""
        return tuple(name for name in self.stack(*names) if not self.is_virtual(name))


@dataclass(frozen=True, slots=True)
class NetworkFiles:
    """The configuration in force, and the pending one that replaces it at the next boot. None if there is no file."""

    current: NetworkConfig | None
    pending: NetworkConfig | None = None
    """Also None if the pending file is identical to the current file."""

    @property
    def at_next_boot(self) -> NetworkConfig | None:
        """The configuration that the next boot applies."""
        return self.pending or self.current


@dataclass(frozen=True, slots=True)
class NetworkFacts:
    """The network of one node. *names* has the addresses of its own hostname first."""

    interfaces: Seen[tuple[Interface, ...]]
    files: Seen[NetworkFiles]
    names: Seen[tuple[ResolvedName, ...]]


def by_any_name(interfaces: tuple[Interface, ...]) -> dict[str, Interface]:
    """Return the interfaces by name and by alternative name. The configuration may use either."""
    return {name: interface for interface in interfaces for name in (*interface.altnames, interface.name)}


_READ_CONFIG = shell_script(__package__, "network_config.sh", CONFIG_FILE=CONFIG_FILE, PENDING_FILE=PENDING_FILE)
INTERFACES_SOURCE = Source("interfaces", "ip -json -details addr show", 3, quick=True)
SOURCES = (INTERFACES_SOURCE, Source("network-config", _READ_CONFIG, 2, quick=True), health.NAMES)


def parse_network(answers: Answers) -> NetworkFacts:
    """Return the node's interfaces and their configuration."""
    return NetworkFacts(
        interfaces=answers.read(INTERFACES_SOURCE.name, "ip addr", ip_addr.read),
        files=answers.read("network-config", CONFIG_FILE, _files),
        names=health.names(answers),
    )


def _files(text: str) -> NetworkFiles:
    before, *parts = re.split(r"^#(current|pending)\n", text, flags=re.MULTILINE)
    if before.strip():
        raise ParseError("network-config", "unexpected line", excerpt=before[:80])
    configs = {label: read_config(part) for label, part in zip(parts[::2], parts[1::2], strict=True)}
    return NetworkFiles(configs.get("current"), configs.get("pending"))


def read_config(text: str) -> NetworkConfig:
    """Parse the lines of configuration files, each preceded by a line ``#in PATH``."""
    auto: list[str] = []
    hotplug: set[str] = set()
    stanzas: dict[str, tuple[Stanza, ...]] = {}
    files: dict[str, str] = {}
    for path, content in _parts(text):
        file = network_interfaces.read(content)
        allowed = [line.split() for line in file.other if line.startswith("allow-")]
        auto += (*file.auto, *(name for key, *names in allowed if key in _AT_BOOT for name in names))
        hotplug.update(name for key, *names in allowed if key == "allow-hotplug" for name in names)
        for stanza in file.stanzas:
            # An alias such as eno1:0 adds an address to eno1.
            name = stanza.name.partition(":")[0]
            stanzas[name] = (*stanzas.get(name, ()), stanza)
            files.setdefault(name, path if path.startswith("/") else f"/etc/network/{path}")
    named = stanzas if "all" in auto else dict.fromkeys(name.partition(":")[0] for name in auto)
    at_boot = tuple(name for name in named if name in stanzas and "[" not in name)
    config = NetworkConfig(at_boot, stanzas, files, frozenset(hotplug))
    joining: dict[str, tuple[str, ...]] = {}
    for name in at_boot:
        for bond in config.words(name, "bond-master")[:1]:
            joining[bond] = (*joining.get(bond, ()), name)
    return replace(config, joining=joining)


def _parts(text: str) -> Iterator[tuple[str, str]]:
    """Yield each file's path and lines, if they configure an interface."""
    parts = re.split(r"^#in (.*)\n", text, flags=re.MULTILINE)
    for path, content in zip(parts[1::2], parts[2::2], strict=True):
        if re.search(r"^(?:auto|allow-\S+|iface) \S", content, re.MULTILINE):
            yield path, content


NETWORK = ParsedSection("network", SOURCES, parse_network, notes_only=True)
"""The node's interfaces, their configuration, and the pending configuration."""
