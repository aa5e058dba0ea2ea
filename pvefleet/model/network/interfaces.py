"""Compare a node's interfaces with their configuration: which addresses are missing, and which ports do not work."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from enum import StrEnum

from parsers.ip_addr import Interface
from pvefleet.core.grouping import grouped
from pvefleet.facts.cluster_facts import NodeFacts
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.host.network import CONFIG_FILE, NetworkConfig, NetworkFacts, by_any_name
from pvefleet.facts.isolation import network_of
from pvefleet.model.network.addresses import parse_address

_GUEST_PORT = re.compile(r"(?:tap|veth|fwpr|fwln|fwbr)[0-9]+[iop][0-9]+")
_NIC_KINDS = (None, "veth")
_MASTER_KINDS = ("bridge", "bond")
_NO_CONFIG = NetworkConfig((), {}, {})


class PortState(StrEnum):
    """What is wrong with an interface. The values complete a sentence that begins with its name."""

    MISSING = "does not exist"
    DOWN = "is down"
    NO_CARRIER = "has no carrier"
    DETACHED = "is not attached"
    MONITOR_FAILED = "fails the bond's link check"


@dataclass(frozen=True, slots=True)
class PortFault:
    """An interface that does not work. *owner* is the nearest bridge or bond above it; empty if there is none."""

    name: str
    state: PortState
    owner: str = ""


@dataclass(frozen=True, slots=True)
class Uplink:
    """Whether an interface reaches a working NIC, and the faults below it.

    *works* is None if that is unknown or not intended, as with a tunnel or a bridge without ports.
    """

    works: bool | None
    faults: tuple[PortFault, ...] = ()


class NodeNetwork:
    """The interfaces of one node, together with their configuration."""

    def __init__(self, node: NodeFacts, facts: NetworkFacts, interfaces: tuple[Interface, ...]) -> None:
        self.node, self.interfaces = node, interfaces
        self.config = (facts.files.value.current if facts.files.or_none else None) or _NO_CONFIG
        self._resolved = {lookup.name: lookup.addresses for lookup in facts.names.or_else(())}
        self._by_name = by_any_name(interfaces)
        host_ports = (port for port in interfaces if not _GUEST_PORT.fullmatch(port.name))
        self._ports = grouped((port.master, port.name) for port in host_ports if port.master)

    def resolve(self, name: str) -> tuple[str, ...]:
        """Return the addresses that an address or a node's name stands for, except loopback; none if unknown."""
        parsed = map(parse_address, (name,) if parse_address(name) else self._resolved.get(name, ()))
        return tuple(str(address) for address in parsed if address and not address.is_loopback)

    @property
    def host_addresses(self) -> tuple[str, ...]:
        """The addresses to which the node's own hostname resolves."""
        return self.resolve(next(iter(self._resolved), ""))

    @property
    def link_addresses(self) -> dict[int, tuple[str, ...]]:
        """The addresses of each corosync link of the node, by link number; none for a name that was not resolved."""
        file = self.node.conf_running_file.or_none or self.node.conf_cluster_file.or_none
        entries = (entry for entry in (file.conf.nodes if file else ()) if entry.name == self.node.pve_name)
        return {link: self.resolve(address) for entry in entries for link, address in entry.addresses}

    def holders(self, *addresses: str) -> list[Interface]:
        """Return the interfaces that have any of *addresses*."""
        wanted = set(map(parse_address, addresses)) - {None}
        return [
            interface
            for interface in self.interfaces
            if any(parse_address(entry.address) in wanted for entry in interface.addresses)
        ]

    def configured_on(self, address: str) -> str:
        """Return the interface to which the configuration assigns *address*; empty if there is none."""
        wanted, config = parse_address(address), self.config
        return next((name for name in config.stanzas if wanted in map(parse_address, config.addresses(name))), "")

    def has_address(self, name: str) -> bool:
        """Check whether interface *name* has a global address, or is configured to have one."""
        interface = self._by_name.get(name)
        is_dynamic = any(stanza.method == "dhcp" for stanza in self.config.stanzas.get(name, ()))
        has_one = interface is not None and any(entry.scope == "global" for entry in interface.addresses)
        return has_one or is_dynamic or bool(self.config.addresses(name))

    def uplink(self, name: str, above: frozenset[str] = frozenset()) -> Uplink:
        """Return the state of interface *name* and of everything below it. *above* guards against loops."""
        interface = self._by_name.get(name)
        lower = [port for port in self._lower(name, interface) if port not in above]
        if not lower:
            return self._nic_state(name, interface)
        is_master = bool(self.config.ports(name)) or (interface is not None and interface.kind in _MASTER_KINDS)
        results = [self._port_state(interface, port, above | {name}) for port in lower]
        faults = [fault for result in results for fault in result.faults]
        states = {result.works for result in results}
        works = True if True in states else None if None in states else False
        # Open vSwitch forwards traffic without a kernel interface that is up.
        is_ovs = bool(self.config.words(name, "ovs-ports", "ovs-bonds"))
        if works is not False and not is_ovs and (state := _own_fault(interface)):
            faults, works = [*faults, PortFault(name, state)], False
        owned = (replace(fault, owner=name) if is_master and not fault.owner else fault for fault in faults)
        return Uplink(works, tuple(dict.fromkeys(owned)))

    def describe(self, faults: tuple[PortFault, ...]) -> list[str]:
        """Return one line of evidence for each fault. If a NIC is missing, list the NICs that may have replaced it."""
        lines = []
        for fault in faults:
            role = f" as a port of {fault.owner}" if fault.owner not in ("", fault.name) else ""
            if fault.state is PortState.MISSING:
                file = self.config.files.get(fault.owner or fault.name, CONFIG_FILE)
                lines.append(f"{file} names {fault.name}{role}, but {fault.name} does not exist")
            else:
                line = f"{fault.name}{f' (port of {fault.owner})' if role else ''} {fault.state}"
                is_monitored = fault.state is PortState.MONITOR_FAILED
                lines.append(f"{line}: MII status {self._by_name[fault.name].mii_status}" if is_monitored else line)
        if any(fault.state is PortState.MISSING and not self.config.is_virtual(fault.name) for fault in faults):
            lines += self._unused_nics() or ["no unused NIC exists; the NIC may have failed, or its driver is missing"]
        return lines

    def explain_missing(self, address: str) -> tuple[list[str], tuple[PortFault, ...]]:
        """Return the evidence for an address that is on no interface, and the faults that cause this."""
        name = self.configured_on(address)
        if not name:
            return ([f"{CONFIG_FILE} does not assign {address} to an interface"] if self.config.stanzas else []), ()
        if name not in self.config.stack(*self.config.auto):
            return [f"{self.config.files[name]} assigns {address} to {name}, but has no line 'auto {name}'"], ()
        faults = self.uplink(name).faults
        return (
            [] if faults else [f"{self.config.files[name]} assigns {address} to {name}, but is not applied"]
        ), faults

    def _unused_nics(self) -> list[str]:
        used = set(self.config.stack(*self.config.auto))
        return [
            f"unused NIC: {interface.name} ({interface.mac}), which {self._nic_text(interface)}"
            for interface in self.interfaces
            if interface.kind in _NIC_KINDS
            and interface.mac
            and not (interface.master or _GUEST_PORT.fullmatch(interface.name))
            and used.isdisjoint((interface.name, *interface.altnames))
            and not self.has_address(interface.name)
        ]

    def _nic_text(self, interface: Interface) -> str:
        faults = self._nic_state(interface.name, interface).faults
        return faults[0].state if faults else "is up"

    def _lower(self, name: str, interface: Interface | None) -> list[str]:
        """Return the configured interfaces directly below *name*, and those that were attached in another way."""
        configured = self.config.lower(name)
        actual: list[str] = []
        if interface and interface.kind in _MASTER_KINDS:
            actual = self._ports.get(interface.name, [])
        elif interface and interface.kind == "vlan" and interface.parent:
            return [interface.parent] if interface.parent not in map(self._actual_name, configured) else [*configured]
        known = set(map(self._actual_name, configured))
        return [*configured, *(port for port in actual if port not in known)]

    def _actual_name(self, name: str) -> str:
        return self._by_name[name].name if name in self._by_name else name

    def _port_state(self, master: Interface | None, name: str, above: frozenset[str]) -> Uplink:
        state, port = self.uplink(name, above), self._by_name.get(name)
        if state.works is not False and port and master and master.kind in _MASTER_KINDS and port.master != master.name:
            return Uplink(False, (*state.faults, PortFault(name, PortState.DETACHED)))
        if state.works is not False and port and port.mii_status not in (None, "UP"):
            return Uplink(False, (*state.faults, PortFault(name, PortState.MONITOR_FAILED)))
        return state

    def _nic_state(self, name: str, interface: Interface | None) -> Uplink:
        if interface is None and self.config.is_virtual(name):
            return Uplink(None)
        if state := _own_fault(interface):
            return Uplink(False, (PortFault(name, state),))
        if interface is None or interface.kind not in _NIC_KINDS or "LOOPBACK" in interface.flags:
            return Uplink(None)
        if "NO-CARRIER" in interface.flags:
            return Uplink(False, (PortFault(name, PortState.NO_CARRIER),))
        return Uplink(True)


def node_network(node: NodeFacts) -> NodeNetwork | None:
    """Return the network of *node*, or None if its interfaces were not read."""
    facts = network_of(node)
    return NodeNetwork(node, facts, facts.interfaces.value) if facts and facts.interfaces.or_none else None


def running_guests(node: NodeFacts) -> list[int]:
    """Return the VMIDs of the guests that are known to run on *node*."""
    processes = node[GUESTS].processes.or_none
    return sorted(processes.running) if processes else []


def _own_fault(interface: Interface | None) -> PortState | None:
    if interface is None:
        return PortState.MISSING
    return PortState.DOWN if interface.flags and "UP" not in interface.flags else None
